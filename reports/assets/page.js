async function start() {
  state.run = decodeColumns(await unpack(document.getElementById("run-data").textContent));
  state.view = state.run.view;
  for (const name in overlay) overlay[name].hidden = true;
  draw();
  setView(...state.view);
  showDetails(null);
  listen();
  document.querySelector(".views").hidden = false;
  new ResizeObserver(redraw).observe(figure);
  matchMedia("(prefers-color-scheme: dark)").onchange = redraw;
  addEventListener("beforeprint", () => {
    document.documentElement.dataset.paper = "";
    draw(700, 100, 4);
  });
  addEventListener("afterprint", () => {
    delete document.documentElement.dataset.paper;
    draw();
  });
  figure.dataset.ready = Math.round(performance.now());
}
start().catch((error) => {
  note.textContent = "This browser cannot draw the run: " + error.message;
});
