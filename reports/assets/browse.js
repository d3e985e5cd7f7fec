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
    part.replaceWith(next);
  }
};
const scheduleRefresh = () => setTimeout(() => refresh().finally(scheduleRefresh), refreshSeconds * 1000);
if (refreshSeconds) scheduleRefresh();
