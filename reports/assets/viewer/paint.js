// Drawing helpers. Colours come from the stylesheet, so that the dark and print themes are defined once.
import { partitionPoint } from "./data.js";
import { printable } from "./words.js";

/**
 * @typedef {ReturnType<typeof painter>} Paint
 * @typedef {{ left: number, right: number, top: number, bottom: number }} Box
 */

/**
 * The name of a member's colour in the stylesheet.
 * @param {number} member
 */
export const memberColour = (member) => `member-${member % 6}`;

/**
 * Clears and sizes a canvas, and returns the helpers that draw on it. Text that would overprint other text is omitted.
 * @param {HTMLCanvasElement} canvas
 * @param {number} width
 * @param {number} height
 * @param {number} density
 */
export function painter(canvas, width, height, density) {
  canvas.width = Math.round(width * density);
  canvas.height = Math.round(height * density);
  const ctx = /** @type {CanvasRenderingContext2D} */ (canvas.getContext("2d"));
  ctx.scale(density, density);
  const theme = getComputedStyle(document.documentElement), family = theme.getPropertyValue("--text");
  const names = ["page", "fill", "line", "faint", "soft", "ink", "odd", ...[0, 1, 2, 3, 4, 5].map(memberColour)];
  const colour = Object.fromEntries(names.map((name) => [name, theme.getPropertyValue("--" + name).trim()]));
  const setFont = (font = "12px") => (ctx.font = `${font} ${family}`);
  setFont();

  /** @type {Box[]} */
  const taken = [];
  /**
   * Takes the room for a text, unless some of it is taken.
   * @type {(words: string, x: number, y: number) => boolean}
   */
  const claim = (words, x, y) => {
    const size = ctx.measureText(words);
    const left = x - size.actualBoundingBoxLeft - 2, right = x + size.actualBoundingBoxRight + 2;
    const top = y - size.actualBoundingBoxAscent, bottom = y + size.actualBoundingBoxDescent;
    if (taken.some((box) => box.top < bottom && top < box.bottom && box.left < right && left < box.right)) return false;
    taken.push({ left, right, top, bottom });
    return true;
  };
  /** @type {(words: string, room: number) => boolean} */
  const fits = (words, room) => room > 10 && ctx.measureText(printable(words)).width <= room;
  return {
    ctx, colour, setFont, fits,
    /** Keeps later text out of a box. */
    reserve: (/** @type {Box} */ box) => taken.push(box),
    /** @type {(fill: string, x: number, y: number, width: number, height: number) => void} */
    fill(fill, x, y, width, height) {
      ctx.fillStyle = fill;
      ctx.fillRect(x, y, width, height);
    },
    /** @type {(words: string, x: number, y: number, fill?: string) => void} */
    text(words, x, y, fill = colour.soft) {
      ctx.fillStyle = fill;
      if (claim(printable(words), x, y)) ctx.fillText(printable(words), x, y);
    },
    /** @type {(words: string, room: number) => string} */
    shorten(words, room) {
      const lengths = [...Array(Math.min(words.length, Math.max(Math.ceil(room / 3), 0))).keys()];
      if (lengths.length === words.length && fits(words, room)) return words;
      return words.slice(0, partitionPoint(lengths, (length) => fits(words.slice(0, length + 1) + "…", room))) + "…";
    },
    /**
     * Draws a member's name with an outline, so that it is legible on any background.
     * @type {(words: string, x: number, y: number, fill: string) => void}
     */
    name(words, x, y, fill) {
      setFont("600 12px");
      if (claim(printable(words), x, y)) {
        Object.assign(ctx, { lineWidth: 4, lineJoin: "round", strokeStyle: colour.page, fillStyle: fill });
        ctx.strokeText(printable(words), x, y);
        ctx.fillText(printable(words), x, y);
      }
      setFont();
    },
    /**
     * Strokes an SVG path, with an outline like that of a name.
     * @type {(path: string, stroke: string) => void}
     */
    symbol(path, stroke) {
      ctx.save();
      ctx.lineCap = "round";
      for (const [strokeStyle, lineWidth] of [[colour.page, 4], [stroke, 2]]) Object.assign(ctx, { strokeStyle, lineWidth }).stroke(new Path2D(path));
      ctx.restore();
    },
  };
}

/** The path of a cross, relative to its centre. */
export const CROSS = "m-4-4l8 8m0-8l-8 8";

/**
 * Calls `draw` whenever a picture's width or theme changes, and for printing. Returns a function that asks for a drawing.
 * @type {(node: HTMLElement, draw: (width: number, density: number) => void) => () => void}
 */
export function keepDrawn(node, draw) {
  let pendingFrame = 0;
  const drawOnScreen = () => {
    pendingFrame = 0;
    draw(Math.max(node.clientWidth, 200), devicePixelRatio);
  };
  const redraw = () => (pendingFrame ||= requestAnimationFrame(drawOnScreen));
  new ResizeObserver(redraw).observe(node);
  addEventListener("resize", redraw);
  matchMedia("(prefers-color-scheme: dark)").onchange = redraw;
  addEventListener("beforeprint", () => {
    document.documentElement.dataset.paper = "";
    draw(700, 4);
  });
  addEventListener("afterprint", () => {
    delete document.documentElement.dataset.paper;
    drawOnScreen();
  });
  drawOnScreen();
  return redraw;
}
