// Keeps the views of two reports in the address of their comparison, so that a link or a reload restores them.
const views = new URLSearchParams(location.hash.includes("=") ? location.hash.slice(1) : "");
document.querySelectorAll(".reports figure").forEach((figure, index) => {
  const frame = figure.querySelector("iframe"), whole = figure.querySelector("a.whole"), side = index ? "right" : "left";
  if (!frame || !(whole instanceof HTMLAnchorElement)) return;
  whole.hash = views.get(side) ?? "";
  if (whole.hash) frame.contentWindow?.location.replace(whole.href);
  addEventListener("message", ({ source, data }) => {
    if (source !== frame.contentWindow || typeof data !== "string") return;
    whole.hash = data;
    views.set(side, data.slice(1));
    history.replaceState(null, "", "#" + views);
  });
});
document.getElementById("to-differences")?.addEventListener("click", (event) => {
  event.preventDefault();
  document.getElementById("differences")?.focus({ preventScroll: true });
  document.getElementById("differences")?.scrollIntoView();
});
