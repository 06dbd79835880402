// Keeps the overview current. What has not changed stays in place, with its focus, selection and scrolling.
function update(shown, next) {
  const children = [...next.childNodes];
  children.forEach((child, position) => {
    const old = shown.childNodes[position];
    if (!old) shown.append(child);
    else if (old.cloneNode().isEqualNode(child.cloneNode())) update(old, child);
    else old.replaceWith(child);
  });
  while (shown.childNodes.length > children.length) shown.lastChild.remove();
}

const events = new EventSource("events" + location.search), lost = document.getElementById("lost");
events.onmessage = (event) => {
  lost.hidden = true;
  const next = document.createElement("template");
  next.innerHTML = event.data;
  update(document.getElementById("cluster"), next.content);
};
events.onerror = () => { lost.hidden = false; };
