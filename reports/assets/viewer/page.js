// Starts the viewer.
import { startCounterexample } from "./counterexample.js";
import { load, run } from "./data.js";
import { byId, selectAll } from "./dom.js";
import { startExplorer } from "./explorer.js";
import { figure, startFigure } from "./figure.js";
import { startInput } from "./input.js";
import { startKeys } from "./keys.js";
import { startLink } from "./link.js";
import { startOrder } from "./order.js";
import { startSpan } from "./span.js";
import { startWindow } from "./window.js";

async function start() {
  await load(byId("run-data").textContent);
  byId("explorer").classList.toggle("generic", run.generic);
  if (run.end >= 600e6) byId("explorer").style.setProperty("--time-width", "96px");
  // Only `gauntlet serve` renders the reports of other segments on demand.
  for (const links of selectAll("[data-served]")) links.hidden = !["localhost", "127.0.0.1", "[::1]"].includes(location.hostname);
  startOrder();
  // The list is measured in the window's new arrangement.
  startWindow();
  startExplorer();
  startInput();
  startKeys();
  startCounterexample();
  startLink();
  startSpan();
  startFigure();
  figure.dataset.ready = "true";
}

start().catch((error) => {
  byId("note").textContent = "This browser cannot draw the run: " + error.message;
});
