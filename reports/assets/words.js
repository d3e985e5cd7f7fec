// Formats numbers and times.
const grouped = new Intl.NumberFormat("en");
const count = (number) => grouped.format(number);

// `2.36 s`, or `12:05 min` in a long run; as many digits as `step` needs.
function moment(time, step = 10_000) {
  const digits = Math.min(Math.max(Math.ceil(6 - Math.log10(step) - 1e-9), 0), 6);
  if (time < 120e6) return (time / 1e6).toFixed(digits) + " s";
  const rounded = Math.round(time / 1e6 * 10 ** digits) / 10 ** digits;
  const seconds = (rounded % 60).toFixed(digits).padStart(digits ? digits + 3 : 2, "0");
  return `${Math.floor(rounded / 60)}:${seconds}`;
}
const lasting = (time) => (time < 1e6 ? (time / 1e3).toFixed(1) + " ms" : (time / 1e6).toFixed(2) + " s");

// `m1`, `m1 and m2`, `m1, m2 and m3`.
const listed = (names) => names.join(", ").replace(/, (?=[^,]*$)/, " and ");

// Creates an element. Uses `textContent`, so that data from the run is never parsed as HTML.
function element(name, text, kind = "") {
  const node = document.createElement(name);
  node.textContent = text;
  node.className = kind;
  return node;
}
