// Starts the viewer.
import { load } from "./data.js";
import { byId } from "./dom.js";
import { startExplorer } from "./explorer.js";
import { figure, startFigure } from "./figure.js";
import { startInput } from "./input.js";
import { startLink } from "./link.js";

async function start() {
  await load(byId("run-data").textContent);
  startExplorer();
  startInput();
  startLink();
  startFigure();
  figure.dataset.ready = "true";
}

start().catch((error) => {
  byId("note").textContent = "This browser cannot draw the run: " + error.message;
});
