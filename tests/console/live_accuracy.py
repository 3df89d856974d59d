"""Goes from an empty installation to a deployment's live accuracy, using only the console.

Usage: live_accuracy.py URL PENGUINS.csv [SCREENSHOT-DIRECTORY]. The cluster must be empty.
"""

import csv
import pathlib
import re
import sys
import tempfile
import urllib.request

from browser import Browser
from selenium.webdriver import Keys
from selenium.webdriver.support.ui import Select

# The rows of the example that are sent as queries, counted from 1. The last one gets no outcome.
ROWS = [1, 60, 120, 160, 220, 270, 290, 340, 2]

# These get an outcome that no model would predict, so that the live accuracy differs from that in training.
MISLABELED = {60: "Gentoo", 220: "Adelie"}


def train(browser: Browser, pages: dict[str, str]) -> None:
    browser.open("")
    browser.check("welcome")
    browser.leave("Start with an example")
    pages["train"] = browser.driver.current_url
    browser.leave("Start training")
    pages["training"] = browser.driver.current_url
    browser.leave("Try the model")
    pages["model"] = browser.driver.current_url


def sort_predictions(browser: Browser, pages: dict[str, str]) -> None:
    browser.tab("Predict a table")
    Select(browser.find("#predict [name=dataset]")).select_by_visible_text("penguins (344 rows)")
    browser.click("#predict button")
    Select(browser.until(lambda: browser.find("#sort [name=sort]"))).select_by_visible_text("P(Chinstrap)")
    browser.leave("Sort")
    pages["prediction"] = browser.driver.current_url
    column = browser.attributes("#results th", "textContent").index("P(Chinstrap)") + 1
    shown = [float(text) for text in browser.attributes(f"#results td:nth-child({column})", "textContent")]
    # The example has its 68 Chinstrap penguins at the end, far from the first page.
    assert shown == sorted(shown, reverse=True) and shown[-1] > 0.5, shown


def deploy(browser: Browser, pages: dict[str, str]) -> None:
    browser.driver.get(pages["model"])
    browser.click("#deploy button")
    browser.wait_for("Serves penguins-species@1")
    pages["deployment"] = browser.driver.current_url
    browser.press("Turn on the log…")
    browser.until(lambda: browser.find("#log").is_displayed())
    browser.type("#log [name=id_column]", "ring")
    browser.leave("Turn on the log")
    browser.wait_for("Logs 100% of the queries")


def query(browser: Browser, pages: dict[str, str]) -> dict[int, str]:
    """Returns the species that the deployment predicts for each row."""
    browser.tab("Query")
    browser.leave("Query with a form")
    pages["query"] = browser.driver.current_url
    predicted = {}
    for row in ROWS:
        browser.type("[name=row]", str(row))
        browser.leave("Load")
        browser.type("[name=ring]", f"R{row}")
        browser.leave("Predict")
        assert browser.find("#query-id").text == f"R{row}"
        predicted[row] = browser.find(".predicted td").text
    browser.check("answer")
    return predicted


def add_outcomes(
    browser: Browser, pages: dict[str, str], outcomes: dict[int, str], work: pathlib.Path
) -> None:
    file = work / "outcomes.csv"
    lines = ["ring,seen", *(f"R{row},{species}" for row, species in outcomes.items()), f"R{ROWS[-1]},"]
    file.write_text("\n".join(lines) + "\n")
    browser.driver.get(pages["deployment"])
    browser.press("Add outcomes…")
    browser.until(lambda: browser.find("#outcomes").is_displayed())
    browser.type("#outcomes [name=column]", "seen")
    browser.find("#outcomes [name=file]").send_keys(str(file))
    browser.leave("Add outcomes")
    browser.wait_for(f"Added {len(outcomes)} outcomes")
    browser.wait_for("skipped 1 row without an ID or a value")
    browser.check("outcomes")


def read_accuracy(browser: Browser, url: str, outcomes: int) -> float:
    """Reloads a deployment's page until all queries have reached its log."""

    def attempt() -> re.Match[str] | None:
        browser.driver.get(url)
        sentence = rf"live accuracy of penguins-species@1 is ([0-9.]+) on {outcomes} outcomes"
        return re.search(sentence, browser.find("main").text)

    return float(browser.until(attempt, "the page has no live accuracy")[1])


def check_link_to_outcomes(browser: Browser) -> None:
    """The form is below the metrics, so opening its tab would not be enough."""
    browser.press("Add outcomes…")
    is_in_view = """const box = document.querySelector("#outcomes").getBoundingClientRect();
        return box.top > 0 && box.bottom <= innerHeight"""
    browser.until(lambda: browser.driver.execute_script(is_in_view), "the form for outcomes is out of view")


def apply_threshold(browser: Browser, pages: dict[str, str]) -> None:
    browser.open("datasets/penguins")
    browser.click("//tr[td[1]='sex']//a")
    browser.click("[name=effort][value=fast]")
    browser.leave("Start training")
    browser.leave("Try the model")
    pages["binary-model"] = browser.driver.current_url
    browser.tab("Threshold")
    browser.find("#cut").send_keys(Keys.ARROW_LEFT * 20)
    chosen = float(browser.find("#threshold [data-cell='9']").text)
    assert chosen < 0.4
    browser.leave("Train with this threshold")
    browser.leave("Try the model")
    applied = re.search(r"probability is at least (0\.[0-9]+)", browser.find("#tab-try").text)
    assert applied and abs(float(applied[1]) - chosen) < 1e-3, applied


def save_report(browser: Browser, pages: dict[str, str], work: pathlib.Path) -> None:
    browser.driver.get(pages["model"])
    file = work / "report.html"
    with urllib.request.urlopen(browser.attributes("a[href$='/report']", "href")[0]) as response:
        file.write_bytes(response.read())
    pages["report"] = file.as_uri()
    browser.driver.get(pages["report"])
    assert browser.attributes("img.plot", "naturalWidth")[0] > 0
    assert not browser.attributes("a, form, script", "outerHTML")


def check_pages(browser: Browser, pages: dict[str, str]) -> None:
    """Checks that each page fits the screen, with each of its tabs open."""
    for name, url in pages.items():
        browser.driver.get(url)
        browser.check(name)
        if name in ("training", "report"):
            browser.assert_unclipped(".ranking")
        for label in browser.attributes("[role=tab]", "textContent"):
            browser.tab(label)
            browser.assert_fits()
            tab = label.lower().replace(" ", "-")
            browser.driver.save_screenshot(browser.screenshots / f"{browser.label}-{name}-{tab}.png")


def main(url: str, table: str, directory: str = "") -> None:
    with open(table, newline="") as file:
        species = [row["species"] for row in csv.DictReader(file)]
    outcomes = {row: MISLABELED.get(row, species[row - 1]) for row in ROWS[:-1]}
    pages = {"overview": f"{url}/", "dataset": f"{url}/datasets/penguins"}
    with tempfile.TemporaryDirectory() as temporary:
        work = pathlib.Path(temporary)
        screenshots = pathlib.Path(directory or temporary)
        screenshots.mkdir(parents=True, exist_ok=True)
        with Browser(url, "live-desktop", 1280, 800, screenshots) as browser:
            train(browser, pages)
            sort_predictions(browser, pages)
            deploy(browser, pages)
            predicted = query(browser, pages)
            add_outcomes(browser, pages, outcomes, work)
            expected = sum(predicted[row] == label for row, label in outcomes.items()) / len(outcomes)
            shown = read_accuracy(browser, pages["deployment"], len(outcomes))
            assert 0.5 <= expected < 1 and abs(shown - expected) < 1e-4, (shown, expected)
            check_link_to_outcomes(browser)
            apply_threshold(browser, pages)
            save_report(browser, pages, work)
            check_pages(browser, pages)
        with Browser(url, "live-phone", 390, 720, screenshots) as browser:
            check_pages(browser, pages)


if __name__ == "__main__":
    main(*sys.argv[1:])
