// Input handling: the mouse inspects and zooms, touch pans, and the keyboard does all three.
function listen() {
  const { run } = state, { bars } = run;
  let drag = null;
  const point = (event) => {
    const box = figure.getBoundingClientRect(), x = event.clientX - box.left;
    return { x, time: state.sheet.timeAt(x), bar: barAt(state.sheet, x, event.clientY - box.top) };
  };
  figure.onpointerdown = (event) => {
    drag = { ...point(event), view: state.view, finger: event.pointerType === "touch" };
    if (event.button === 0) figure.setPointerCapture(event.pointerId);
  };
  figure.onpointermove = (event) => {
    const { x, time, bar } = point(event);
    if (drag?.finger) {
      const by = (x - drag.x) / state.sheet.scale;
      return setView(drag.view[0] - by, drag.view[1] - by);
    }
    if (drag) place("range", { left: Math.min(x, drag.x), width: Math.abs(x - drag.x), top: ROOM.top - 22, height: state.sheet.height - ROOM.top + 22 });
    if (state.picked < 0) showDetails(time, bar);
  };
  figure.onpointerup = (event) => {
    const { x, time, bar } = point(event), from = drag;
    drag = null;
    place("range", null);
    if (from && !from.finger && Math.abs(x - from.x) > 8) setView(Math.min(time, from.time), Math.max(time, from.time));
    else if (from && Math.abs(x - from.x) < 8) pick(bar), bar < 0 && showDetails(time);
  };
  figure.onpointercancel = () => (drag = null);
  figure.onpointerleave = () => state.picked < 0 && showDetails(null);
  // The wheel scrolls the page. With Ctrl (also sent by a pinch) it zooms; horizontal scrolling pans.
  figure.addEventListener("wheel", (event) => {
    const aside = event.shiftKey ? event.deltaY || event.deltaX : event.deltaX;
    if (event.ctrlKey) zoom(Math.exp(Math.sign(event.deltaY) * Math.min(Math.abs(event.deltaY), 50) / 100), point(event).time);
    else if (Math.abs(aside) > (event.shiftKey ? 0 : Math.abs(event.deltaY))) setView(...state.view.map((edge) => edge + aside / state.sheet.scale));
    else return;
    event.preventDefault();
  }, { passive: false });

  let ordered = null;
  const step = (by) => {
    ordered ??= Uint32Array.from(bars.from.keys()).sort((a, b) => bars.from[a] - bars.from[b]);
    const first = ordered.findIndex((bar) => bars.from[bar] >= state.view[0]);
    const now = state.picked < 0 ? first - (by > 0) : ordered.indexOf(state.picked);
    pick(ordered[now + by] ?? state.picked);
  };
  const aside = (by) => setView(...state.view.map((edge) => edge + (by * (state.view[1] - state.view[0])) / 4));
  const keys = {
    ArrowRight: (event) => (event.shiftKey ? aside(1) : step(1)),
    ArrowLeft: (event) => (event.shiftKey ? aside(-1) : step(-1)),
    "+": () => zoom(0.5), "=": () => zoom(0.5), "-": () => zoom(2),
    0: () => setView(...run.view), Escape: () => pick(-1),
  };
  figure.onkeydown = (event) => {
    if (event.ctrlKey || event.metaKey || event.altKey || !keys[event.key]) return;
    event.preventDefault();
    keys[event.key](event);
  };

  for (const button of document.querySelectorAll("[data-view]")) button.onclick = () => setView(...views()[button.dataset.view]);
  for (const button of document.querySelectorAll("[data-zoom]")) button.onclick = () => zoom(+button.dataset.zoom);
  document.getElementById("place").oninput = ({ target }) => {
    const [from, until] = state.view, [first, last] = run.view;
    const start = first + (target.value / 1000) * (last - first - until + from);
    setView(start, start + until - from);
  };
  // Requests in the proof and in the checks link to their bars.
  for (const button of document.querySelectorAll("[data-request]")) {
    const bar = run.requests.get(+button.dataset.request);
    if (bar === undefined) continue;
    button.onclick = () => {
      const span = Math.max((bars.until[bar] - bars.from[bar]) * 20, 20_000);
      setView(bars.from[bar] - span / 2, bars.from[bar] + span / 2);
      pick(bar);
      figure.scrollIntoView({ block: "center" });
      figure.focus({ preventScroll: true });
    };
  }
}
