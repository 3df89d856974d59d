// Progressive enhancement for the web console: live page updates, tabs, row selection, menus, sliders and upload progress.
"use strict";

// Replaces each live section with the section of the same ID in `page`. Skips sections that the user is interacting
// with, and returns true if none was skipped.
function applyUpdate(page) {
  const fresh = new DOMParser().parseFromString(page, "text/html");
  let appliedAll = true;
  for (const section of document.querySelectorAll("[data-live]")) {
    const replacement = fresh.getElementById(section.id);
    if (!replacement || replacement.outerHTML === section.outerHTML) continue;
    // A click on a scrollable area focuses it, which is no reason to freeze it.
    const hasFocus = section.contains(document.activeElement) && !document.activeElement.matches(".wide:not(:focus-visible)");
    if (hasFocus || section.querySelector("input:checked")) appliedAll = false;
    else replaceSection(section, replacement);
  }
  return appliedAll;
}

// Keeps the position of tables and graphs that are scrolled.
function replaceSection(section, replacement) {
  const positions = Array.from(section.querySelectorAll(".wide"), (area) => [area.scrollLeft, area.scrollTop]);
  section.replaceWith(replacement);
  replacement.querySelectorAll(".wide").forEach((area, index) => area.scrollTo(...(positions[index] ?? [0, 0])));
}

// Subscribes to server-sent updates of this page. The stream is open only while the tab is visible, because
// browsers limit the number of connections per host.
function startLiveUpdates() {
  const offlineBanner = document.getElementById("offline");
  const hasLiveSections = () => document.querySelector("[data-live]");
  let source;
  let pendingPage;
  let offlineTimer;
  const flush = () => {
    if (pendingPage && applyUpdate(pendingPage)) pendingPage = null;
    if (!hasLiveSections()) source?.close();
  };
  const connect = () => {
    source?.close();
    clearTimeout(offlineTimer);
    if (document.hidden || !hasLiveSections()) return;
    source = new EventSource(location.href);
    source.onopen = () => { clearTimeout(offlineTimer); offlineBanner.hidden = true; };
    source.onerror = () => {
      // Streams end periodically. The browser reconnects automatically, except after an error response.
      clearTimeout(offlineTimer);
      offlineTimer = setTimeout(() => { offlineBanner.hidden = false; }, 10000);
      if (source.readyState === EventSource.CLOSED) setTimeout(connect, 5000);
    };
    source.onmessage = (event) => { pendingPage = event.data; flush(); };
  };
  document.addEventListener("visibilitychange", connect);
  if (hasLiveSections()) setInterval(flush, 1000);
  connect();
}

// Shows one panel at a time, with the roles and keys of the WAI-ARIA tabs pattern. The URL's anchor chooses the panel.
function setUpTabs() {
  const panels = Array.from(document.querySelectorAll(".tabs > [data-tab]"));
  if (panels.length < 2) return;
  const list = document.createElement("div");
  list.role = "tablist";
  list.ariaLabel = "Details";
  const tabs = panels.map((panel) => {
    const tab = Object.assign(document.createElement("button"), { id: panel.id + "-button", role: "tab", textContent: panel.dataset.tab });
    tab.setAttribute("aria-controls", panel.id);
    panel.setAttribute("aria-labelledby", tab.id);
    Object.assign(panel, { role: "tabpanel", tabIndex: 0 });
    return list.appendChild(tab);
  });
  panels[0].before(list);
  const show = (chosen) => tabs.forEach((tab, index) => {
    tab.ariaSelected = index === chosen;
    tab.tabIndex = index === chosen ? 0 : -1;
    panels[index].classList.toggle("closed", index !== chosen);
  });
  const choose = (index) => {
    show(index);
    tabs[index].focus();
    // A bare anchor would be resolved against the page's base.
    history.replaceState(null, "", location.pathname + location.search + "#" + panels[index].id);
  };
  const followAnchor = () => {
    const target = document.getElementById(location.hash.slice(1));
    const index = panels.findIndex((panel) => panel.contains(target));
    if (index >= 0 || !location.hash) show(Math.max(index, 0));
    // The browser cannot scroll to an element while its panel is closed.
    if (index >= 0) target.scrollIntoView();
  };
  tabs.forEach((tab, index) => {
    tab.addEventListener("click", () => choose(index));
    tab.addEventListener("keydown", (event) => {
      const next = { ArrowLeft: index - 1, ArrowRight: index + 1, Home: 0, End: -1 }[event.key];
      if (next === undefined || event.altKey || event.metaKey) return;
      event.preventDefault();
      choose((next + tabs.length) % tabs.length);
    });
  });
  addEventListener("hashchange", followAnchor);
  show(0);
  followAnchor();
}

// Adds "select all", ranges with Shift, and a count to the checkboxes of a list. The listener is on the document,
// because live updates replace the list.
function setUpSelection() {
  let anchor;
  document.addEventListener("click", ({ target, shiftKey }) => {
    if (!target.matches(".bulk .select input")) return;
    const boxes = Array.from(target.form.querySelectorAll("tbody .select input"));
    const all = target.form.querySelector("[data-select-all]");
    const ends = [boxes.indexOf(anchor), boxes.indexOf(target)];
    const range = shiftKey && ends[0] >= 0 ? boxes.slice(Math.min(...ends), Math.max(...ends) + 1) : [];
    for (const box of target === all ? boxes : range) box.checked = target.checked;
    anchor = target;
    const count = boxes.filter((box) => box.checked).length;
    all.checked = count === boxes.length;
    all.indeterminate = count > 0 && !all.checked;
    target.form.querySelector("[data-selected-count]").textContent = count ? count + " selected:" : "With selected:";
  });
}

// Closes an open menu on Escape or on a click elsewhere.
function setUpDropdowns() {
  const openMenu = () => document.querySelector(".dropdown[open]");
  document.addEventListener("click", (event) => {
    if (!event.target.closest(".dropdown")) openMenu()?.removeAttribute("open");
    // A link within the current page would leave the navigation open on top of its target.
    event.target.closest("#menu:popover-open a")?.closest("#menu").hidePopover();
  });
  document.addEventListener("keydown", (event) => {
    if (event.key !== "Escape") return;
    openMenu()?.querySelector("summary").focus();
    openMenu()?.removeAttribute("open");
  });
}

// Shows the confusion matrix and the metrics for the position of the threshold's slider.
function setUpThreshold() {
  const section = document.getElementById("threshold");
  if (!section) return;
  const points = section.dataset.points.split(";").map((point) => point.split("|"));
  const slider = section.querySelector("input");
  const show = () => {
    const point = points[slider.value];
    for (const cell of section.querySelectorAll("[data-cell]")) cell.textContent = point[cell.dataset.cell];
    slider.setAttribute("aria-valuetext", point[0]);
  };
  slider.addEventListener("input", show);
  // Enter would press the form's first button, which starts a training.
  slider.addEventListener("keydown", (event) => event.key === "Enter" && event.preventDefault());
  show();
}

// Shows the progress of `request`, which uploads `file`, in `form`.
function showProgress(form, request, file) {
  const bar = form.querySelector("progress");
  const message = form.querySelector("[role=status]");
  request.upload.onprogress = (event) => {
    bar.hidden = false;
    bar.value = event.loaded / Math.max(event.total, 1);
    message.textContent = bar.value < 1 ? Math.round(100 * bar.value) + "% of " + file.name : "Processing…";
  };
}

// Calls `receive` with the files that are dropped on `form`.
function onDrop(form, receive) {
  form.addEventListener("dragover", (event) => { event.preventDefault(); form.classList.add("over"); });
  form.addEventListener("dragleave", () => form.classList.remove("over"));
  form.addEventListener("drop", (event) => {
    event.preventDefault();
    form.classList.remove("over");
    if (event.dataTransfer.files[0]) receive(event.dataTransfer.files);
  });
}

// Submits the form for a versioned file as the browser would, but with progress.
function setUpFileForm() {
  const form = document.querySelector("form[data-file-upload]");
  if (!form) return;
  const input = form.querySelector("input[type=file]");
  const button = form.querySelector("button");
  const message = form.querySelector("[role=status]");
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    const request = new XMLHttpRequest();
    request.open("POST", form.action);
    showProgress(form, request, input.files[0]);
    request.onload = () => {
      if (request.status === 200) location.href = request.responseURL;
      else message.textContent = errorDetail(request) || "Upload failed with status " + request.status + ".";
    };
    request.onerror = () => { message.textContent = "The upload was interrupted. Try again."; };
    // Every submission adds a version, so a double click must not submit twice.
    button.disabled = true;
    request.onloadend = () => { button.disabled = false; };
    request.send(new FormData(form));
  });
  onDrop(form, (files) => { input.files = files; });
}

// Returns the message of an error page, or of the problem details with which authorization fails.
function errorDetail(request) {
  if (request.getResponseHeader("content-type") === "application/problem+json") return JSON.parse(request.response).detail;
  return new DOMParser().parseFromString(request.response, "text/html").querySelector("main .alert p")?.textContent;
}

document.documentElement.classList.add("scripted");
startLiveUpdates();
setUpTabs();
setUpSelection();
setUpDropdowns();
setUpThreshold();
setUpFileForm();

// MLflow's client prints links such as /#/experiments/1/runs/ID.
const tracked = /^#\/experiments\/(\d+)(?:\/runs\/(\w+))?/.exec(location.hash);
if (tracked) {
  const page = tracked[2] ? `experiments/run?id=${tracked[2]}` : `experiments?experiment=${tracked[1]}`;
  location.replace(new URL(page, document.baseURI));
}
