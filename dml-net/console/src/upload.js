// The upload form: previews a chosen file, applies corrections to the form's fields, and stores the table on request.
// Uses `showProgress`, `onDrop` and `errorDetail` of console.js.
"use strict";

// Every preview sends the whole file, so a larger one is previewed only on request.
const MAX_AUTOMATIC_PREVIEW_BYTES = 64 << 20;

// Derives a dataset name from a file name by removing extensions and characters that names cannot contain.
function datasetName(file) {
  const stem = file.name.replace(/(\.(csv|tsv|txt|json|ndjson|jsonl|arrows?|feather|parquet|xlsx?|ods|zip|gz|zst))+$/i, "");
  return stem.replace(/[^\p{L}\p{N} _.,+()=#@-]/gu, "").replace(/^[. ]+/, "").slice(0, 66) || "table";
}

// Returns the form's reading options as query parameters.
function readingOptions(form) {
  const query = new URLSearchParams();
  for (const field of form.querySelectorAll("[name^='read.']")) {
    for (const value of field.value.split("\n").filter(Boolean)) query.append(field.name.slice("read.".length), value === "''" ? "" : value);
  }
  return query;
}

// Posts `file` to `url`, and calls `receive` with the text of a successful response. Shows a failure in `form`.
function postFile(form, url, file, receive) {
  const message = form.querySelector("[role=status]");
  const request = new XMLHttpRequest();
  request.open("POST", url);
  request.setRequestHeader("dml-interface", "console");
  request.setRequestHeader("content-type", /\.(ndjson|jsonl)/.test(file.name) ? "application/x-ndjson" : "application/octet-stream");
  showProgress(form, request, file);
  request.onload = () => {
    if (request.status < 300) receive(request.response);
    else message.textContent = errorDetail(request) || "Upload failed with status " + request.status + ".";
  };
  // A browser also refuses to send a file that has changed since it was chosen.
  request.onerror = () => {
    message.textContent = "The file could not be sent, and no dataset was created. Choose it again.";
    form.querySelector("input[type=file]").value = "";
    document.getElementById("preview").hidden = true;
  };
  request.onloadend = () => { form.querySelector("progress").hidden = true; };
  request.send(file);
  return request;
}

// Lets a click or the keyboard open the corrections of a line. The lines are one tab stop, with arrow keys among them.
function setUpLines(section) {
  const lineButtons = () => Array.from(section.querySelectorAll("[aria-expanded]"));
  const expand = (chosen) => lineButtons().forEach((button) => {
    button.ariaExpanded = button === chosen;
    button.closest("tr").nextElementSibling.hidden = button !== chosen;
  });
  section.addEventListener("click", ({ target }) => {
    const button = target.closest("tr")?.querySelector("[aria-expanded]");
    if (!button) return;
    expand(button.ariaExpanded === "true" ? null : button);
    button.focus({ preventScroll: true });
  });
  section.addEventListener("focusin", ({ target }) => {
    if (target.matches("[aria-expanded]")) lineButtons().forEach((button) => { button.tabIndex = button === target ? 0 : -1; });
  });
  section.addEventListener("keydown", (event) => {
    if (event.key === "Escape") {
      section.querySelector("[aria-expanded=true]")?.focus();
      expand(null);
    }
    const buttons = lineButtons();
    const at = buttons.indexOf(event.target);
    const next = { ArrowUp: at - 1, ArrowDown: at + 1, Home: 0, End: buttons.length - 1 }[event.key];
    if (at < 0 || next === undefined) return;
    event.preventDefault();
    buttons[next]?.focus();
  });
}

// Replaces the preview, and keeps its sideways scrolling. Focuses the element with `focusId`, if there is one.
function showPreview(section, markup, focusId) {
  const scrolled = section.querySelector(".wide")?.scrollLeft ?? 0;
  section.lastElementChild.innerHTML = markup;
  section.querySelector(".wide")?.scrollTo(scrolled, 0);
  section.querySelector("[aria-expanded]")?.setAttribute("tabindex", "0");
  if (focusId) (document.getElementById(focusId) ?? section.querySelector("h2")).focus();
}

function setUpUploadForm() {
  const form = document.querySelector("form[data-upload]");
  const section = document.getElementById("preview");
  const input = form.querySelector("input[type=file]");
  const message = form.querySelector("[role=status]");
  const field = (name) => form.elements["read." + name];
  // The fields that clicks have set. They describe one file, and are cleared for the next.
  const corrected = new Set();
  let request;

  const showButtons = (isShown) => form.querySelectorAll("button").forEach((button) => { button.hidden = !isShown; });
  const post = (url, receive) => {
    request?.abort();
    request = postFile(form, url, input.files[0], receive);
    section.ariaBusy = true;
    request.addEventListener("loadend", () => { section.ariaBusy = false; });
    // After a refusal, such as that of a busy worker, the buttons try again with the same file.
    request.addEventListener("load", ({ target }) => { if (target.status >= 300) showButtons(true); });
  };
  const store = () => {
    const query = readingOptions(form);
    query.set("name", datasetName(input.files[0]));
    post("v1/datasets?" + query, (dataset) => { location.href = "datasets/" + JSON.parse(dataset).id; });
  };
  const preview = (focusId) => {
    // The button must not accept a table that the options no longer give.
    document.getElementById("preview-accept")?.setAttribute("disabled", "");
    post("preview?" + readingOptions(form), (markup) => {
      section.hidden = false;
      section.querySelector("h2").textContent = input.files[0].name;
      showPreview(section, markup, focusId);
      message.replaceChildren(Object.assign(document.createElement("span"), {
        className: "hidden",
        textContent: section.querySelector("[data-outcome]").textContent,
      }));
    });
  };
  const correct = (values, focusId) => {
    for (const [name, value] of Object.entries(values)) {
      field(name).value = value;
      corrected.add(name);
    }
    preview(focusId);
  };
  const choose = () => {
    request?.abort();
    corrected.forEach((name) => { field(name).value = ""; });
    corrected.clear();
    section.hidden = true;
    section.lastElementChild.replaceChildren();
    message.textContent = "";
    const isLarge = input.files[0]?.size > MAX_AUTOMATIC_PREVIEW_BYTES;
    showButtons(isLarge);
    if (isLarge) message.textContent = "This file is large, and each preview sends all of it. You can also upload it without one.";
    else if (input.files[0]) preview("preview-title");
  };

  showButtons(false);
  form.querySelector("[data-preview]").addEventListener("click", () => preview("preview-title"));
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    // Enter in a field of the options submits too, and must store nothing.
    if (document.activeElement.matches("input[type=text]")) preview();
    else store();
  });
  form.addEventListener("change", ({ target }) => {
    if (target === input) return choose();
    corrected.delete(target.name.slice("read.".length));
    if (input.files[0]?.size <= MAX_AUTOMATIC_PREVIEW_BYTES || !section.hidden) preview();
  });
  onDrop(form, (files) => { input.files = files; choose(); });
  section.addEventListener("click", ({ target }) => {
    if (target.id === "preview-accept") store();
    else if (target.dataset.set) correct(JSON.parse(target.dataset.set), target.dataset.focus ?? target.id);
  });
  section.addEventListener("change", ({ target }) => {
    // The field has one column per line.
    const column = target.dataset.column.replace(/\s*\n\s*/g, " ");
    const others = field("type").value.split("\n").filter((line) => line && line.replace(/=[^=]*$/, "").trim() !== column);
    correct({ type: [...others, ...(target.value ? [column + "=" + target.value] : [])].join("\n") }, target.id);
  });
  setUpLines(section);
  // The browser restores the chosen file when the user goes back to this page.
  addEventListener("pageshow", ({ persisted }) => { if (!persisted && input.files[0]) choose(); });
}

setUpUploadForm();
