// Live updates: refetches the page and replaces the parts that changed.
const main = document.querySelector("main");
const refresh = async () => {
  if (document.hidden) return;
  const response = await fetch(location, { redirect: "manual" }).catch(() => null);
  // A run that has finished redirects to its report.
  if (response?.type === "opaqueredirect") return location.reload();
  if (!response?.ok) return;
  const fresh = new DOMParser().parseFromString(await response.text(), "text/html");
  for (const part of document.querySelectorAll("[data-live]")) {
    const next = fresh.getElementById(part.id);
    if (!next || next.innerHTML === part.innerHTML) continue;
    const picked = new Set([...part.querySelectorAll(":checked")].map((box) => box.value));
    for (const box of next.querySelectorAll("input")) box.checked = picked.has(box.value);
    part.replaceWith(next);
  }
};
const scheduleRefresh = () => setTimeout(() => refresh().finally(scheduleRefresh), main.dataset.again * 1000);
if (main.dataset.again) scheduleRefresh();
