// Keeps the served page current. A reload would leave the old verdict in view while the job hangs.
const REFRESH_MS = 2000;
const TIMEOUT_MS = 10000;

function showPage(page) {
  document.title = page.title;
  document.body.classList.remove("gone");
  // A part that has not changed keeps its selected text and its scroll position.
  for (const part of page.querySelectorAll("[data-refreshed]")) {
    const shown = document.getElementById(part.id);
    if (!shown.isEqualNode(part)) shown.replaceWith(part);
  }
}

function showNoAnswer() {
  document.title = `${document.querySelector("h1").textContent}: No answer`;
  document.body.classList.add("gone");
}

async function refresh() {
  try {
    const options = { cache: "no-store", signal: AbortSignal.timeout(TIMEOUT_MS) };
    const response = await fetch(location.href, options);
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    // A proxy may answer with an error page of its own.
    if (page.getElementById("no-answer")) showPage(page);
    else showNoAnswer();
  } catch {
    showNoAnswer();
  }
  setTimeout(refresh, REFRESH_MS);
}

setTimeout(refresh, REFRESH_MS);
