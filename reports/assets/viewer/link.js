// Keeps the state in the URL's fragment, such as `#time=4.5-4.7&show=log&member=m2&row=log-17`.
import { findRow, run } from "./data.js";
import { byId } from "./dom.js";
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
  const [kind, number] = (params.get("row") ?? "").split("-");
  // Without a link to another view, the timeline opens on the first violation.
  const finding = findRow(["finding", Number(params.get("finding") ?? run.opening ?? NaN)]), opening = isViewLink() ? null : finding;
  update({
    finding,
    view: opening ? withTrigger(viewOf(opening)) : from < until ? [from, until] : [run.start, run.end],
    tabs: (params.get("show") ?? "").split(",").filter((tab) => run.byKind.has(tab)),
    filters: Object.fromEntries([...params].filter(([name]) => Object.hasOwn(FILTERS, name))),
    selected: opening ?? findRow([kind, Number(number)]),
    historyKey: params.get("history"),
  });
  if (isViewLink()) requestAnimationFrame(() => byId("explorer").scrollIntoView({ block: "end" }));
}

const isViewLink = () => location.hash.includes("=");

function writeLink() {
  const { view, tabs, filters, selected, finding, historyKey } = state;
  const parts = {
    time: viewSpan() < run.end - run.start ? view.map((edge) => edge / 1e6).join("-") : "",
    show: tabs.join(","),
    ...filters,
    history: historyKey ?? "",
    finding: finding && finding !== selected && finding.number !== run.opening ? String(finding.number) : "",
    row: selected ? `${selected.kind}-${selected.number}` : "",
  };
  const params = new URLSearchParams(Object.entries(parts).filter(([, value]) => value));
  history.replaceState(null, "", "#" + String(params).replace(/%2[CF]/g, decodeURIComponent));
}

export function startLink() {
  readLink();
  addEventListener("hashchange", () => (isViewLink() || !location.hash) && readLink());
  observers.push(() => {
    clearTimeout(linkTimer);
    linkTimer = setTimeout(writeLink, LINK_DELAY_MS);
  });
}
