// Copies a command to the clipboard, or selects it if the browser does not allow that.
for (const copy of document.querySelectorAll(".copy")) {
  const command = copy.previousElementSibling;
  if (!command || !(copy instanceof HTMLElement)) continue;
  copy.hidden = false;
  copy.onclick = async () => {
    try {
      await navigator.clipboard.writeText(command.textContent);
      copy.textContent = "Copied";
    } catch {
      getSelection()?.selectAllChildren(command);
      copy.textContent = document.execCommand("copy") ? "Copied" : "Selected";
    }
    setTimeout(() => (copy.textContent = "Copy"), 1500);
  };
}
