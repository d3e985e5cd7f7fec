// Keeps the state in the URL's fragment, such as `#time=4.5-4.7&show=log&member=m2&row=log-17`.
import { findRow, run } from "./data.js";
import { byId, element, selectAll } from "./dom.js";
import { FILTERS } from "./filter.js";
import { observers, state, update, viewOf, viewSpan } from "./state.js";

/** Browsers limit how often a page may change its address. */
const LINK_DELAY_MS = 150;
let linkTimer = 0;

/**
 * Widens a view so that it also shows the fault that led to the violation.
 * @param {number[]} view
 */
function withTrigger([from, until]) {
  if (run.trigger === null || run.trigger >= from) return [from, until];
  const margin = (until - run.trigger) / 10;
  return [run.trigger - margin, until + margin];
}

/** Applies the fragment. Parts that are malformed, or name nothing in this run, are ignored. */
function readLink() {
  const params = new URLSearchParams(location.hash.slice(1));
  const [from, until] = (params.get("time") ?? "").split("-").map((seconds) => Number(seconds) * 1e6);
  const [kind, number] = (params.get("row") ?? "").split("-"), row = findRow([kind, Number(number)]);
  const unknown = [];
  if (kind && !row) unknown.push(`row ${params.get("row")}`);
  if (params.get("member") && !run.members.includes(params.get("member") ?? "")) {
    unknown.push(`member ${params.get("member")}`);
    params.delete("member");
  }
  // Without a link to another view, the timeline opens on the first violation.
  const finding = findRow(["finding", Number(params.get("finding") ?? run.opening ?? NaN)]), opening = isViewLink() ? null : finding;
  update({
    finding,
    view: opening ? withTrigger(viewOf(opening)) : from < until ? [from, until] : [run.start, run.end],
    tabs: (params.get("show") ?? "").split(",").filter((tab) => run.byKind.has(tab)),
    filters: Object.fromEntries([...params].filter(([name]) => Object.hasOwn(FILTERS, name))),
    selected: opening ?? row,
    historyKey: params.get("history"),
    isFull: params.has("full"),
    hasPanel: params.get("full") === "panel",
  });
  // The address already has this view.
  cancelWrite();
  if (unknown.length) byId("status").append(element("b", "", `Ignored in the link: this report has no ${unknown.join(" and no ")}.`));
  const section = document.getElementById(params.get("at") ?? location.hash.slice(1));
  if (section) requestAnimationFrame(() => showSection(section));
  else if (isViewLink()) requestAnimationFrame(() => byId("explorer").scrollIntoView({ block: "end" }));
}

const isViewLink = () => location.hash.includes("=");

/** @param {HTMLElement} section */
function showSection(section) {
  if (section instanceof HTMLDetailsElement) section.open = true;
  const target = section.querySelector(":scope > summary") ?? section;
  if (target instanceof HTMLElement) {
    if (target.tabIndex < 0) target.tabIndex = -1;
    target.focus({ preventScroll: true });
  }
  section.scrollIntoView();
}

/** @param {string} section The ID of the element to scroll to, in place of the explorer. */
function fragmentOfState(section) {
  const { view, tabs, filters, selected, finding, historyKey, isFull, hasPanel } = state;
  const parts = {
    time: viewSpan() < run.end - run.start ? view.map((edge) => edge / 1e6).join("-") : "all",
    show: tabs.join(","),
    ...filters,
    history: historyKey ?? "",
    finding: finding && finding !== selected && finding.number !== run.opening ? String(finding.number) : "",
    row: selected ? `${selected.kind}-${selected.number}` : "",
    full: isFull ? (hasPanel ? "panel" : "lanes") : "",
    at: section,
  };
  const params = new URLSearchParams(Object.entries(parts).filter(([, value]) => value));
  return "#" + String(params).replace(/%2[CF]/g, decodeURIComponent);
}

/** A comparison of two runs keeps the views of its frames in its own address. */
function tellParent() {
  if (parent !== window) parent.postMessage(location.hash, "*");
}

function cancelWrite() {
  clearTimeout(linkTimer);
  linkTimer = 0;
}

function writeLink() {
  cancelWrite();
  history.replaceState(null, "", fragmentOfState(""));
  tellParent();
}

/** A link to a section of the page keeps the view. */
function listenToSectionLinks() {
  for (const link of selectAll("a[href^='#']")) {
    const section = document.getElementById(link.getAttribute("href")?.slice(1) ?? "");
    if (!section) continue;
    link.onclick = (event) => {
      if (event.ctrlKey || event.metaKey || event.shiftKey) return;
      event.preventDefault();
      if (linkTimer) writeLink();
      history.pushState(null, "", fragmentOfState(section.id));
      tellParent();
      showSection(section);
    };
  }
}

export function startLink() {
  readLink();
  if (location.hash) tellParent();
  listenToSectionLinks();
  addEventListener("hashchange", () => {
    readLink();
    tellParent();
  });
  observers.push(() => {
    clearTimeout(linkTimer);
    linkTimer = setTimeout(writeLink, LINK_DELAY_MS);
  });
}
