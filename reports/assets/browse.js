// Live updates: refetches the page and replaces the parts that changed.
const refreshSeconds = Number(document.querySelector("main")?.dataset.again);
const refresh = async () => {
  if (document.hidden) return;
  const response = await fetch(location.href, { redirect: "manual" }).catch(() => null);
  // A run that has finished redirects to its report.
  if (response?.type === "opaqueredirect") return location.reload();
  if (!response?.ok) return;
  const fresh = new DOMParser().parseFromString(await response.text(), "text/html");
  for (const part of document.querySelectorAll("[data-live]")) {
    const next = fresh.getElementById(part.id);
    const opened = new Set([...part.querySelectorAll("details[open]")].map(({ textContent }) => textContent));
    for (const details of next?.querySelectorAll("details") ?? []) details.open = opened.has(details.textContent);
    if (!next || next.innerHTML === part.innerHTML) continue;
    const picked = new Set([...part.querySelectorAll("input")].filter((box) => box.checked).map((box) => box.value));
    for (const box of next.querySelectorAll("input")) box.checked = picked.has(box.value);
    const focused = part.contains(document.activeElement) ? document.activeElement : null;
    part.replaceWith(next);
    // Rows move as runs are added, so the focus returns to the control that has the same markup.
    const controls = focused ? [...next.querySelectorAll(focused.localName)] : [];
    const successor = controls.find((control) => control.isEqualNode(focused)) ?? controls[0];
    if (successor instanceof HTMLElement) successor.focus({ preventScroll: true });
  }
};
const scheduleRefresh = () => setTimeout(() => refresh().finally(scheduleRefresh), refreshSeconds * 1000);
if (refreshSeconds) scheduleRefresh();
