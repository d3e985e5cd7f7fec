// The figure on screen and on paper.
const figure = document.getElementById("figure");
const note = document.getElementById("note");
const canvas = figure.appendChild(document.createElement("canvas"));
const overlay = { cursor: null, range: null, picked: null };
for (const name in overlay) overlay[name] = figure.appendChild(element("i", "", name));

// `view` is the visible time range, and `picked` the index of the selected request.
const state = { run: null, sheet: null, view: null, picked: -1 };

// Drawing helpers. Colours come from the stylesheet, so that the dark and print themes are defined once.
function painter(ctx) {
  const style = getComputedStyle(document.documentElement);
  const colour = {};
  for (const name of ["page", "fill", "line", "faint", "soft", "ink", "odd"]) {
    colour[name] = style.getPropertyValue("--" + name).trim();
  }
  const family = style.getPropertyValue("--text");
  ctx.font = `12px ${family}`;
  return {
    ctx, colour,
    fill(kind, x, y, width, height) {
      ctx.fillStyle = kind;
      ctx.fillRect(x, y, width, height);
    },
    text(words, x, y) {
      ctx.fillStyle = colour.soft;
      ctx.fillText(words, x, y);
    },
    // Draws a member's name with an outline, so that it is legible on any background.
    name(words, x, y, odd) {
      ctx.font = `600 12px ${family}`;
      ctx.lineWidth = 4;
      ctx.lineJoin = "round";
      ctx.strokeStyle = colour.page;
      ctx.strokeText(words, x, y);
      ctx.fillStyle = odd ? colour.odd : colour.ink;
      ctx.fillText(words, x, y);
      ctx.font = `12px ${family}`;
    },
  };
}

function draw(width = figure.clientWidth, plot = width > 900 ? 260 : 190, density = devicePixelRatio) {
  const sheet = layout(state.run, state.view, width, plot);
  canvas.width = Math.round(width * density);
  canvas.height = Math.round(sheet.height * density);
  const ctx = canvas.getContext("2d");
  ctx.scale(density, density);
  const paint = painter(ctx);
  drawAway(sheet, paint);
  drawAxes(sheet, paint);
  drawCurves(sheet, paint);
  drawEvents(sheet, paint);
  drawLanes(sheet, paint);
  state.sheet = sheet;
  outline();
}

// Coalesces redraws to one per animation frame.
let waiting = 0;
function redraw() {
  waiting ||= requestAnimationFrame(() => {
    waiting = 0;
    draw();
  });
}

function place(name, box) {
  overlay[name].hidden = !box;
  for (const side in box) overlay[name].style[side] = box[side] + "px";
}

function outline() {
  const { sheet, picked } = state, { bars } = state.run;
  if (picked < 0 || !sheet.shows(bars.from[picked], bars.until[picked])) return place("picked", null);
  const left = sheet.x(bars.from[picked]);
  const top = sheet.lanes[bars.lane[picked]] - sheet.lane / 2 - 2;
  place("picked", { left: left - 3, top, width: sheet.x(bars.until[picked]) - left + 6, height: sheet.lane + 4 });
}

// One line above the figure says what is under the cursor.
function showDetails(time, bar = -1) {
  const { run, sheet } = state;
  place("cursor", time === null ? null : { left: sheet.x(time), top: ROOM.top - 22, height: sheet.height - ROOM.top + 22 });
  if (time === null) return note.replaceChildren(element("span", "Hover for details; drag to zoom."));
  if (bar >= 0) return note.replaceChildren(...aboutBar(run, bar));
  const near = run.events.filter(({ at }) => Math.abs(at - time) < 4 / sheet.scale).map(({ what }) => element("span", what));
  const members = run.members.map((name, member) => {
    const line = element("span", name + " ");
    const away = isAway(run, member, time), revision = revisionAt(run, member, time);
    line.append(away ? away.why : element("b", revision === undefined ? "–" : count(revision)));
    return line;
  });
  note.replaceChildren(element("b", moment(time, 1 / sheet.scale)), ...members, ...near);
}

function aboutBar(run, bar) {
  const { bars } = run, { client, member } = run.lanes[bars.lane[bar]];
  const who = element("b", "c" + client), through = " through " + run.members[member];
  const what = element("span", ""), many = bars.count[bar], open = many - bars.answered[bar];
  if (bars.asked[bar]) what.append(who, " " + bars.words[bars.asked[bar]] + through);
  else what.append(who, ` ${count(many)} ${many === 1 ? "request" : "requests"}${through}`);
  const said = bars.asked[bar] ? bars.words[bars.answer[bar]] : open ? `${count(open)} did not succeed` : "succeeded";
  const revision = bars.revision[bar] ? `revision ${count(bars.revision[bar])}` : "";
  const took = `at ${moment(bars.from[bar], 100)}, ${lasting(bars.until[bar] - bars.from[bar])}`;
  return [what, ...[said, revision, took].filter(Boolean).map((words) => element("span", words))];
}

// Shows a time range, clamped to the run.
function setView(from, until) {
  const whole = state.run.view;
  const span = Math.min(Math.max(until - from, 200), whole[1] - whole[0]);
  const start = Math.min(Math.max(from, whole[0]), whole[1] - span);
  state.view = [start, start + span];
  for (const button of document.querySelectorAll("[data-view]")) {
    const wanted = views()[button.dataset.view];
    button.setAttribute("aria-pressed", wanted.every((edge, i) => Math.abs(edge - state.view[i]) < 1));
  }
  const slider = document.getElementById("place"), room = whole[1] - whole[0] - span;
  slider.hidden = room < 1;
  slider.value = room < 1 ? 0 : ((start - whole[0]) / room) * 1000;
  redraw();
}
const views = () => ({ whole: state.run.view, near: state.run.near });

function zoom(factor, middle) {
  const [from, until] = state.view;
  const at = middle ?? (state.picked < 0 ? (from + until) / 2 : state.run.bars.from[state.picked]);
  setView(at - (at - from) * factor, at + (until - at) * factor);
}

function pick(bar) {
  const { bars } = state.run, [from, until] = state.view, span = until - from;
  state.picked = bar;
  if (bar < 0) return showDetails(null), outline();
  if (bars.from[bar] < from || bars.from[bar] > until) setView(bars.from[bar] - span / 2, bars.from[bar] + span / 2);
  draw();
  showDetails(bars.from[bar], bar);
}
