"""Goes from an upload to a deployed model and a scheduled workflow, and checks that every page fits.

Usage: journey.py desktop|phone URL TABLE.csv SCREENSHOT-DIRECTORY. The cluster must be empty.
"""

import json
import pathlib
import re
import sys
import urllib.parse
import urllib.request

from browser import Browser
from explore import explore
from selenium.webdriver import ActionChains, Keys
from selenium.webdriver.support.ui import Select

SCREENS = {"desktop": (1280, 800), "phone": (390, 720)}

# A word that cannot be wrapped at a space, and is wider than a phone.
LONG = "a_very_long_name_without_any_spaces_" + "w" * 24

WORKFLOW = """name = "nightly"

[trigger]
cron = "0 3 29 2 *"

[steps]
fetch.import = { dataset = "penguins" }
fit.train = { dataset = "${fetch.dataset}", target = "species", models = [{ kind = "gaussian_nb" }] }
ship.deploy = { name = "penguins-species", model = "${fit.model}" }
"""


def call(browser, method, path, body):
    data = body if isinstance(body, bytes) else json.dumps(body).encode()
    content_type = "text/csv" if isinstance(body, bytes) else "application/json"
    request = urllib.request.Request(f"{browser.url}/v1/{path}", data, {"content-type": content_type})
    request.method = method
    return json.loads(urllib.request.urlopen(request).read() or "null")


def expect_rows(browser, names):
    selector = "#list tbody td:nth-child(2)"
    browser.until(lambda: browser.attributes(selector, "innerText") == names, f"the rows are not {names}")


def checkbox(name):
    return f"input[aria-label='Select {name}']"


def upload_and_train(browser, table):
    browser.open("")
    browser.find("#file").send_keys(str(table))
    browser.press("Use this table")
    browser.wait_for("This table has")
    browser.wait_for("344 rows")
    browser.check("dataset")
    browser.click("//tr[td[1]='species']//a")
    browser.wait_for("Start training")
    browser.check("train")
    browser.press("Start training")
    browser.wait_for("refitted on all rows")
    browser.press("Edit notes and tags")
    browser.type("[name=description]", "First attempt")
    browser.type("[name=tags]", "stage=baseline")
    browser.press("Save")
    browser.wait_for("stage=baseline")
    browser.check("training")
    browser.assert_unclipped(".ranking")


def check_tabs(browser):
    """Opens a model's tabs by a link, an anchor and the keyboard, and returns to the training."""

    def expect_panels(names):
        script = """return Array.from(document.querySelectorAll("[data-tab]"))
            .filter((panel) => panel.checkVisibility()).map((panel) => panel.dataset.tab)"""
        browser.until(lambda: browser.driver.execute_script(script) == names, f"not only {names} is open")

    training = browser.driver.current_url
    browser.press("Predict…")
    expect_panels(["Predict a table"])
    browser.find("[role=tab][aria-selected=true]").send_keys(Keys.ARROW_RIGHT)
    expect_panels(["Evaluation"])
    browser.driver.refresh()
    expect_panels(["Evaluation"])
    browser.driver.execute_script("location.hash = 'result'")
    expect_panels(["Try it"])
    browser.driver.execute_cdp_cmd("Emulation.setEmulatedMedia", {"media": "print"})
    expect_panels(browser.attributes("[role=tab]", "textContent"))
    browser.driver.execute_cdp_cmd("Emulation.setEmulatedMedia", {"media": ""})
    browser.driver.get(training)


def deploy(browser):
    browser.click(".leaderboard tbody a")
    browser.until(lambda: "/models/" in browser.driver.current_url)
    browser.check("model")
    if not browser.is_phone:
        for selector in [".scores", "#register button", "#deploy button", "#try button"]:
            box = browser.find(selector).rect
            assert box["y"] + box["height"] <= SCREENS["desktop"][1], f"{selector} is below the first screen"
    browser.click("#deploy button")
    browser.wait_for("Serves penguins-species@1")
    browser.check("deployment")
    rows = {
        "rows": [{"bill_length_mm": 50, "flipper_length_mm": 225, "body_mass_g": 5600, "island": "Biscoe"}]
    }
    assert "Gentoo" in json.dumps(call(browser, "POST", "deployments/penguins-species/predict", rows))


def schedule(browser):
    browser.navigate("Workflows")
    browser.type("#apply textarea", WORKFLOW)
    browser.click("#apply button")
    browser.wait_for("Next runs")
    browser.wait_for("-02-29 03:00:00 UTC")
    browser.click("#start button")
    browser.until(lambda: browser.find("#status .badge").text == "succeeded")
    browser.check("run")
    browser.navigate("Workflows")
    browser.wait_for("-02-29 03:00:00 UTC")
    browser.check("workflows")
    browser.navigate("Deployments")
    browser.wait_for("penguins-species@2")


def organize_trainings(browser):
    for depth in [1, 2, 3, 5]:
        models = [{"kind": "decision_tree", "params": {"max_depth": depth}}]
        training = {"dataset": "penguins", "target": "species", "name": f"tree-{depth}", "models": models}
        call(browser, "POST", "trainings", training)
    browser.navigate("Trainings")
    browser.until(lambda: browser.attributes("#list .badge.good", "innerText") == ["succeeded"] * 6)

    browser.press("accuracy")
    browser.until(lambda: browser.find("th[aria-sort=descending]").text == "accuracy")
    position = browser.attributes("#list thead tr > *", "innerText").index("accuracy") + 1
    scores = [
        float(text) for text in browser.attributes(f"#list tbody td:nth-child({position})", "innerText")
    ]
    assert scores == sorted(scores, reverse=True) and scores[0] > scores[-1], scores
    browser.click(checkbox("tree-2"))
    browser.click(checkbox("tree-5"))
    browser.wait_for("2 selected")
    browser.type("[name=tag]", "team=birds" + Keys.ENTER)
    browser.until(lambda: browser.attributes("#list .tag", "innerText").count("team=birds") == 2)
    browser.click(checkbox("tree-2"))
    browser.click(checkbox("tree-5"))
    browser.check("trainings")
    if not browser.is_phone:
        browser.assert_unclipped("#list .wide")
    browser.press("Compare")
    browser.until(lambda: browser.attributes(".differences tbody th", "innerText") == ["max_depth"])
    browser.check("compare")

    browser.navigate("Trainings")
    browser.press("Columns")
    browser.click("#columns [value='param.max_depth']")
    browser.check("columns")
    browser.press("Apply")
    browser.press("param.max_depth")
    browser.until(lambda: browser.find("th[aria-sort]").text == "param.max_depth")
    browser.press("Filter")
    Select(browser.find("select[name=column]")).select_by_value("param.max_depth")
    Select(browser.find("select[name=op]")).select_by_visible_text("<=")
    browser.type("#filter [type=text]", "3")
    browser.check("filter")
    browser.press("Add filter")
    browser.wait_for("param.max_depth <= 3")
    browser.type("[type=search]", "tree" + Keys.ENTER)
    browser.until(lambda: "search=tree" in browser.driver.current_url)
    expect_rows(browser, ["tree-3", "tree-2", "tree-1"])

    browser.click(checkbox("tree-3"))
    last = browser.find(checkbox("tree-1"))
    ActionChains(browser.driver).key_down(Keys.SHIFT).click(last).key_up(Keys.SHIFT).perform()
    browser.wait_for("3 selected")
    browser.click("[data-select-all]")
    browser.wait_for("With selected")
    browser.click("[data-select-all]")
    browser.press("Delete…")
    browser.check("delete")
    browser.press("Delete selected")
    browser.wait_for("No trainings match")
    browser.click(".chips a")
    expect_rows(browser, ["tree-5"])


def add_long_names(browser):
    """Creates resources of the remaining types, with names and values that are hard to fit."""
    rows = "".join(f"{n % 7},{LONG}{n % 2}\n" for n in range(40))
    table = f"{LONG}_x,{LONG}_y\n{rows}".encode()
    call(browser, "POST", f"datasets?name={LONG}", table)
    call(browser, "PUT", f"files/{LONG}", table)
    problem = {"dataset": LONG, "target": f"{LONG}_y", "models": [{"kind": "decision_tree"}]}
    call(browser, "POST", "studies", {**problem, "name": f"{LONG}_s", "trials": 3})
    call(browser, "POST", "trainings", {**problem, "name": LONG})
    for path in [f"trainings/{LONG}", f"studies/{LONG}_s"]:
        browser.open(path)
        browser.until(lambda: browser.find("#live .badge").text == "succeeded")
    call(browser, "POST", "predictions", {"model": LONG, "dataset": LONG})
    call(browser, "PUT", f"deployments/{LONG}", {"model": LONG})
    browser.open(f"deployments/{LONG}")
    browser.wait_for(f"Serves {LONG}@1")
    call(browser, "POST", f"deployments/{LONG}/tasks", {"dataset": LONG})
    for collection in ["datasets", "trainings", "files", "registry", "deployments"]:
        change = {"description": LONG * 2, "tags": {LONG: LONG}}
        call(browser, "PATCH", f"annotations/{collection}/{LONG}", change)


def check_every_page(browser):
    """Follows all links, to at most two pages of each type, and checks their disclosures and tabs too."""
    queue = [f"{browser.url}/{path}" for path in ["", "datasets/missing", f"deployments/{LONG}/drift"]]
    visited = {}
    while queue:
        url = queue.pop(0)
        parts = urllib.parse.urlsplit(url).path.split("/")[1:]
        # Every second segment is a name or an ID.
        route = "-".join("id" if index % 2 else part for index, part in enumerate(parts)) or "overview"
        pages = visited.setdefault(route, set())
        if len(pages) == 2 or tuple(parts) in pages:
            continue
        pages.add(tuple(parts))
        browser.driver.get(url)
        # A live update would close the disclosures again, and could move a tab away from under the pointer.
        browser.driver.execute_script(
            "document.querySelectorAll('[data-live]').forEach((it) => delete it.dataset.live)"
        )
        browser.assert_fits()
        browser.driver.save_screenshot(browser.screenshots / f"{browser.label}-page-{route}-{len(pages)}.png")
        browser.driver.execute_script("document.querySelectorAll('details').forEach((it) => it.open = true)")
        browser.assert_fits()
        for label in browser.attributes("[role=tab]", "textContent"):
            browser.tab(label)
            browser.assert_fits()
        is_page = re.compile(re.escape(browser.url) + r"/(?!v1/|openapi|metrics)(?!.*\.svg)").match
        queue += filter(is_page, browser.attributes("a[href]:not(svg a, [download])", "href"))
        queue += [f"{browser.url}/{link['baseVal']}" for link in browser.attributes("svg a", "href")]
    sections = "datasets files trainings studies models registry deployments tasks predictions workflows"
    others = "predict train tune alerts cluster jobs jobs-id logs audit docs"
    others += " runs-id runs-id-steps-id registry-id-versions-id deployments-id-drift"
    expected = {*sections.split(), *(f"{section}-id" for section in sections.split()), *others.split()}
    assert expected <= visited.keys(), f"never reached: {expected - visited.keys()}"
    if not browser.is_phone:
        browser.open("audit?action=post+datasets")
        needed, shown = (browser.attributes(".wide", name)[0] for name in ("scrollWidth", "clientWidth"))
        assert needed <= shown, "the audit trail hides its resources"
    print(f"{browser.label}: {sum(map(len, visited.values()))} pages fit", flush=True)


def check_menu_without_javascript(browser):
    browser.driver.execute_cdp_cmd("Emulation.setScriptExecutionDisabled", {"value": True})
    browser.open("")
    browser.navigate("Datasets")
    browser.press("Rows")
    expect_rows(browser, ["penguins", LONG])
    if browser.is_phone:
        browser.click("button.menu")
        browser.driver.save_screenshot(browser.screenshots / "phone-menu.png")
    groups = browser.attributes("#menu [role=group] span", "innerText")
    assert groups == ["Data", "Training", "Serving", "Automation"], groups
    browser.assert_fits()
    assert not browser.find("//nav//a[.='Cluster']").is_displayed()
    browser.open("")
    browser.navigate("Cluster")
    browser.wait_for("Add a machine")
    browser.open("datasets/penguins")
    assert browser.find("#tab-columns").is_displayed() and browser.find("#tab-replicas").is_displayed()


def main(screen, url, table, screenshots):
    screenshots = pathlib.Path(screenshots)
    screenshots.mkdir(parents=True, exist_ok=True)
    with Browser(url, screen, *SCREENS[screen], screenshots) as browser:
        upload_and_train(browser, pathlib.Path(table).resolve())
        check_tabs(browser)
        deploy(browser)
        schedule(browser)
        organize_trainings(browser)
        add_long_names(browser)
        check_every_page(browser)
        check_menu_without_javascript(browser)
        browser.driver.execute_cdp_cmd("Emulation.setScriptExecutionDisabled", {"value": False})
        # Discards the errors of the pages that are meant to be missing.
        browser.driver.get_log("browser")
        explore(browser)


if __name__ == "__main__":
    main(*sys.argv[1:])
