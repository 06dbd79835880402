// Keeps the overview current. Parts that have not changed stay, with their selection and their tooltips.
const events = new EventSource("events" + location.search);
const lost = document.getElementById("lost"), main = document.getElementById("cluster");
events.onmessage = (event) => {
  lost.hidden = true;
  const next = document.createElement("template");
  next.innerHTML = event.data;
  const parts = [...next.content.children];
  parts.forEach((part, position) => {
    const old = main.children[position];
    if (!old) main.append(part);
    else if (!old.isEqualNode(part)) old.replaceWith(part);
  });
  while (main.children.length > parts.length) main.lastElementChild.remove();
};
events.onerror = () => { lost.hidden = false; };
