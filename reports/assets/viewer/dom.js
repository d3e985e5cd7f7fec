// Creates elements. Strings become text nodes, so data from the run is never parsed as HTML.
import { printable } from "./words.js";

/** @param {string} id */
export const byId = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

/** @param {string} selector */
export const selectAll = (selector) => /** @type {HTMLElement[]} */ ([...document.querySelectorAll(selector)]);

/**
 * @param {string} name
 * @param {string} className
 * @param {(string | Node)[]} children
 */
export function element(name, className, ...children) {
  const node = document.createElement(name);
  node.className = className;
  node.append(...children.map((child) => (typeof child === "string" ? printable(child) : child)));
  return node;
}

/** @param {{ isWrong: boolean }} row */
export const wrongTag = ({ isWrong }) => (isWrong ? element("em", "wrong", "wrong") : "");

/**
 * @param {string} className
 * @param {() => void} action
 * @param {(string | Node)[]} children
 */
export function button(className, action, ...children) {
  const node = element("button", className, ...children);
  node.addEventListener("click", action);
  return node;
}

/** @param {KeyboardEvent} event */
export const hasModifier = ({ ctrlKey, metaKey, altKey }) => ctrlKey || metaKey || altKey;

/**
 * Handles keys that are pressed without Ctrl, Alt or Meta.
 * @param {HTMLElement} node
 * @param {Record<string, (event: KeyboardEvent) => void>} actions
 */
export function onKeys(node, actions) {
  node.addEventListener("keydown", (event) => {
    if (event.target !== node || hasModifier(event) || !actions[event.key]) return;
    event.preventDefault();
    actions[event.key](event);
  });
}
