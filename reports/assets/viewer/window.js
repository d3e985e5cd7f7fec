// The full-window mode.
import { byId, selectAll } from "./dom.js";
import { observers, state, update } from "./state.js";

export const toggleFullWindow = () => update({ isFull: !state.isFull });
export const togglePanel = () => update({ hasPanel: !state.hasPanel });

function arrangeWindow() {
  const { isFull, hasPanel } = state, viewer = byId("viewer"), wasFull = viewer.classList.contains("full");
  const losesFocus = isFull && (!wasFull || (!hasPanel && byId("explorer").contains(document.activeElement)));
  const hadPanelButtonFocus = document.activeElement === byId("panel");
  byId("full").ariaPressed = String(viewer.classList.toggle("full", isFull));
  byId("panel").ariaPressed = String(viewer.classList.toggle("with-panel", hasPanel));
  if (isFull !== wasFull) {
    // The rest of the page is covered, so Tab must not reach it.
    for (const covered of selectAll("main > :not(#viewer)")) covered.inert = isFull;
    if (!isFull) viewer.scrollIntoView();
  }
  if (losesFocus || (!isFull && hadPanelButtonFocus)) byId("figure").focus({ preventScroll: true });
}

export function startWindow() {
  byId("full").onclick = toggleFullWindow;
  byId("panel").onclick = togglePanel;
  observers.push(arrangeWindow);
}
