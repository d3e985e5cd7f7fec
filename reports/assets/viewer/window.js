// The full-window mode, and the list of keys.
import { byId, isFullWindow } from "./dom.js";
import { observers, state } from "./state.js";

function toggleFullWindow() {
  byId("full").ariaPressed = String(byId("viewer").classList.toggle("full"));
  if (isFullWindow()) byId("figure").focus({ preventScroll: true });
  else byId("viewer").scrollIntoView();
}

/**
 * The full window is for the lanes, so its panel is closed at first.
 * @param {boolean} [isOpen]
 */
function togglePanel(isOpen) {
  byId("panel").ariaPressed = String(byId("viewer").classList.toggle("with-panel", isOpen));
}

function toggleKeys() {
  const keys = byId("keys");
  keys.hidden = !keys.hidden;
  byId("help").ariaExpanded = String(!keys.hidden);
}

/** @param {string} key */
function windowAction(key) {
  if (key === "?" || (key === "Escape" && !byId("keys").hidden)) return toggleKeys;
  if (key === "f" || (key === "Escape" && isFullWindow() && !state.selected)) return toggleFullWindow;
  if (key === "p" && isFullWindow()) return togglePanel;
  return null;
}

export function startWindow() {
  byId("full").onclick = toggleFullWindow;
  byId("panel").onclick = () => togglePanel();
  observers.push(({ selected, view }) => isFullWindow() && selected && !view && togglePanel(true));
  byId("help").onclick = toggleKeys;
  // Captures the key, so that Escape does one thing at a time.
  addEventListener("keydown", (event) => {
    const isTyping = event.target instanceof Element && event.target.matches("#filters [name]");
    const action = windowAction(event.key);
    if (!action || isTyping || event.ctrlKey || event.metaKey || event.altKey) return;
    event.preventDefault();
    event.stopPropagation();
    action();
  }, { capture: true });
}
