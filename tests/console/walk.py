"""A user's first visit, click by click: uploads a table, trains, watches it end, predicts, deploys, runs a
workflow, and sees a db node die.

walk.py URL TABLE.csv PID-OF-A-DB-NODE DIRECTORY-FOR-SCREENSHOTS
"""

import os
import pathlib
import shutil
import signal
import sys
import time
import urllib.request

from axe_selenium_python import Axe
from selenium import webdriver
from selenium.common.exceptions import NoSuchElementException, StaleElementReferenceException
from selenium.webdriver.common.by import By
from selenium.webdriver.common.keys import Keys
from selenium.webdriver.support.ui import WebDriverWait

url, table, victim, shots = sys.argv[1], pathlib.Path(sys.argv[2]).resolve(), int(sys.argv[3]), pathlib.Path(sys.argv[4])
shots.mkdir(parents=True, exist_ok=True)


def browser(scheme):
    options = webdriver.ChromeOptions()
    for word in ["--headless=new", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage", "--window-size=1280,1400"]:
        options.add_argument(word)
    if scheme == "dark":
        options.add_argument("--force-dark-mode")
    options.set_capability("goog:loggingPrefs", {"browser": "ALL"})
    return webdriver.Chrome(options, webdriver.ChromeService(shutil.which("chromedriver")))


def until(what, seconds=60):
    """Tries `what` until it is so. A page that renews itself may take an element away between its finding and its use."""
    gone = [NoSuchElementException, StaleElementReferenceException]
    return WebDriverWait(page, seconds, ignored_exceptions=gone).until(lambda _: what())


def text():
    return page.find_element(By.TAG_NAME, "main").text


def drawn(what):
    return page.execute_script("return arguments[0].naturalWidth", page.find_element(By.CSS_SELECTOR, what)) > 100


def seen(name):
    """Keeps a picture, and looks at what a reader with other senses than eyes would meet, and what the browser complains of."""
    page.save_screenshot(shots / f"{name}.png")
    page.set_script_timeout(60)
    axe = Axe(page)
    # Straight into the page: its policy, rightly, refuses scripts from elsewhere.
    page.execute_cdp_cmd("Runtime.evaluate", {"expression": pathlib.Path(axe.script_url).read_text()})
    result = axe.run(options={"runOnly": ["wcag2a", "wcag2aa"]})
    if result["violations"]:
        sys.exit(f"{name} is hard to use without eyes or hands: {axe.report(result['violations'])}")
    complaints = [entry for entry in page.get_log("browser") if entry["level"] == "SEVERE"]
    if complaints:
        sys.exit(f"{name}: the browser complains: {complaints}")
    print(f"{name}: well")


def click(by, what):
    """One click of the reader's, on something that a page may just be drawing anew."""
    global clicks
    clicks += 1
    until(lambda: page.find_element(by, what).click() or True)


def tab(label):
    click(By.XPATH, f"//*[@role='tab'][.='{label}']")


deadline = time.time() + 60
while True:
    try:
        urllib.request.urlopen(f"{url}/readyz", timeout=2)
        break
    except OSError:
        if time.time() > deadline:
            sys.exit("the worker does not get ready")
        time.sleep(0.2)

clicks = 0
page = browser("light")
page.get(url)
until(lambda: "No datasets yet" in text())
assert "no complete snapshot" not in text() and "ledger used" not in text(), text()
page.find_element(By.XPATH, "//summary[.='Cluster status']").click()
until(lambda: "2 of 2\ndb nodes active" in text())
seen("empty")

# The picker of files is two clicks: to open it, and to choose.
clicks += 2
page.find_element(By.ID, "file").send_keys(str(table))
click(By.ID, "preview-accept")
until(lambda: "/datasets/" in page.current_url)
until(lambda: "344 rows" in text())
seen("dataset")
dataset = page.current_url

click(By.XPATH, "//tr[td[1]='species']//a")
until(lambda: "Start training" in text())
seen("train")
# The next page is not to look for news by itself: it is told.
untimed = page.execute_cdp_cmd("Page.addScriptToEvaluateOnNewDocument", {"source": "window.setInterval = () => 0"})
click(By.XPATH, "//main//button[normalize-space()='Start training']")
until(lambda: "/trainings/" in page.current_url)
assert clicks <= 6, f"{clicks} clicks from the first page to a training"
print(f"{clicks} clicks from the first page to a training")

# It ends before the reader's eyes, without reloading.
page.execute_script("window.same = true")
until(lambda: "refitted on all rows" in text() and "baseline" in text(), 120)
assert page.execute_script("return window.same"), "the page was loaded anew"
page.execute_cdp_cmd("Page.removeScriptToEvaluateOnNewDocument", untimed)
seen("training")

click(By.CSS_SELECTOR, "tbody a")
until(lambda: "/models/" in page.current_url)
model = page.current_url
tab("Features")
until(lambda: "Permutation importance" in text())
tab("Evaluation")
until(lambda: drawn("img.plot"))
seen("model")
for format in ["native", "onnx", "json"]:
    link = page.find_element(By.CSS_SELECTOR, f"a[href$='download?format={format}']").get_attribute("href")
    assert len(urllib.request.urlopen(link).read()) > 100, link

tab("Try it")
click(By.XPATH, "//form[@id='try']//button")
until(lambda: page.find_element(By.CSS_SELECTOR, ".answer td").text == "Adelie")
seen("tried")

tab("Predict a table")
click(By.XPATH, "//form[@id='predict']//option[starts-with(., 'penguins')]")
click(By.CSS_SELECTOR, "#predict button")
until(lambda: "succeeded" in text() and "Adelie" in page.find_element(By.ID, "results").text)
seen("prediction")

page.get(model)
click(By.CSS_SELECTOR, "#register button")
until(lambda: "Lineage" in text())
seen("version")
click(By.CSS_SELECTOR, "main p a")
until(lambda: "No aliases" in text())
page.find_element(By.NAME, "alias").send_keys("champion", Keys.ENTER)
until(lambda: "1 change" in text())
seen("registered-model")

page.get(model)
click(By.CSS_SELECTOR, "#deploy button")
until(lambda: "/deployments/" in page.current_url)
deployment = page.current_url
page.execute_script("window.same = true")
until(lambda: "Serves penguins-species@" in text())
first_version = until(lambda: page.find_element(By.CSS_SELECTOR, "#rollout a").text)
seen("deployed")


def query_until(what):
    """Sends drifted queries to the deployment until `what` holds."""
    rows = table.read_bytes().replace(b"Biscoe", b"Dream")
    predict = deployment.replace("/deployments/", "/v1/deployments/") + "/predict"
    until(lambda: urllib.request.urlopen(urllib.request.Request(predict, rows, {"content-type": "text/csv"})).read() and what())


tab("Drift")
query_until(lambda: "significant, PSI" in text() and page.find_elements(By.TAG_NAME, "polyline"))
assert page.execute_script("return window.same"), "the page was reloaded"
tab("Rollout")
page.find_element(By.CSS_SELECTOR, "#deploy [name=model]").send_keys("penguins-species/gaussian_nb")
page.find_element(By.NAME, "canary").send_keys("20", Keys.ENTER)
query_until(lambda: "canary, 20%" in text())
seen("deployment")
click(By.XPATH, "//button[starts-with(., 'Promote')]")
until(lambda: "Roll back" in text())
click(By.XPATH, "//summary[starts-with(., 'Roll back')]")
click(By.XPATH, "//button[.='Roll back']")
until(lambda: f"Serves {first_version}" in text())
page.get(deployment + "/drift")
query_until(lambda: "body_mass_g" in text())
seen("drift")

page.get(deployment)
tab("Tasks")
click(By.XPATH, "//summary[starts-with(., 'Submit stored files')]")
click(By.XPATH, "//form[@id='submit']//option[.='penguins']")
click(By.CSS_SELECTOR, "#submit button")
until(lambda: "344 of 344\nqueries done" in text() and "Adelie" in page.find_element(By.ID, "results").text)
assert urllib.request.urlopen(page.find_element(By.LINK_TEXT, "Download").get_attribute("href")).read().count(b"\n") == 345
seen("task")

WORKFLOW = """name = "weekly"
description = "Retrains on the newest table and deploys the better model."

[params]
since = { type = "integer", default = 2007, description = "The first year to train on" }
islands = { type = "list", default = ["Biscoe", "Dream", "Torgersen"] }
notify = { type = "boolean", default = true }

[trigger]
cron = "0 3 29 2 *"
zone = "Europe/Lisbon"

[steps]
approval.wait = { file = "approved", every = "1s" }
fetch.import = { dataset = "penguins" }
features.sql = { query = "select * from raw where year >= :since and sex is not null", tables = { raw = "${fetch.dataset}" } }
label = { after = ["fetch"], for_each = "${params.islands}", set = { island = "${item}" } }
a.train = { dataset = "${features.dataset}", target = "sex", models = [{ kind = "gaussian_nb" }] }
b.train = { dataset = "${features.dataset}", target = "sex", models = [{ kind = "logistic" }] }
deploy_a = { after = ["approval"], when = "a.metrics.roc_auc > b.metrics.roc_auc", deploy = { name = "sex", model = "${a.model}" } }
deploy_b = { after = ["approval"], when = "a.metrics.roc_auc <= b.metrics.roc_auc", deploy = { name = "sex", model = "${b.model}" } }
audit = { after = ["approval"], import = { file = "audit.csv" } }
"""


def put_file(name: str) -> None:
    urllib.request.urlopen(urllib.request.Request(f"{url}/v1/files/{name}", table.read_bytes(), method="PUT"))


page.get(url + "/workflows")
page.execute_script("document.querySelector('#apply textarea').value = arguments[0]", WORKFLOW)
click(By.CSS_SELECTOR, "#apply button")
until(lambda: "Next runs" in text())
workflow = page.current_url
page.find_element(By.NAME, "param.since").send_keys(Keys.END, Keys.BACKSPACE, "8", Keys.ENTER)
until(lambda: "/runs/" in page.current_url)
run = page.current_url
page.execute_script("window.same = true")
until(lambda: len(page.find_elements(By.CSS_SELECTOR, ".graph .good")) == 5 and "2008" in text(), 120)
seen("run-waiting")
put_file("approved")
until(lambda: "The run failed" in text(), 120)
assert page.execute_script("return window.same"), "the page was reloaded"
seen("run-failed")
put_file("audit.csv")
click(By.XPATH, "//button[starts-with(., 'Retry')]")
until(lambda: page.find_element(By.CSS_SELECTOR, "#status .badge").text == "succeeded")
click(By.CSS_SELECTOR, ".graph a[href$='/audit']")
until(lambda: "Attempt 2" in text())
seen("step")
page.get(run + "/steps/label")
seen("step-items")
page.get(workflow)
click(By.CSS_SELECTOR, "#start button")
until(lambda: "/runs/" in page.current_url)
page.get(workflow)
until(lambda: len(page.find_elements(By.CSS_SELECTOR, ".grid .badge.good")) == 2, 120)
seen("workflow")
click(By.XPATH, "//button[.='Pause']")
until(lambda: "Paused: no trigger" in text())

# On a phone, wide tables scroll by themselves and the page does not.
page.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", {"width": 390, "height": 1400, "deviceScaleFactor": 1, "mobile": False})
main_pages = {
    "deployments": url + "/deployments",
    "deployment": deployment,
    "workflows": url + "/workflows",
    "workflow": workflow,
    "run": run,
    "step": run + "/steps/b",
}
for name, address in main_pages.items():
    page.get(address)
    assert page.execute_script("return document.documentElement.scrollWidth <= innerWidth"), name
    seen(f"narrow-{name}")
page.execute_cdp_cmd("Emulation.clearDeviceMetricsOverride", {})

page.get(url + "/files")
page.find_element(By.NAME, "name").send_keys("/")
page.find_element(By.NAME, "file").send_keys(str(table))
click(By.CSS_SELECTOR, ".drop button")
until(lambda: "no part of a name" in text())
# The browser logs the rejected upload as an error.
page.get_log("browser")
page.find_element(By.NAME, "name").send_keys(Keys.HOME, "raw", Keys.ENTER)
until(lambda: "raw/penguins.csv" in text() and "Replicas of version 1" in text())
seen("file")

page.get(dataset)
click(By.XPATH, "//tr[td[1]='species']//a")
click(By.PARTIAL_LINK_TEXT, "tune hyperparameters")
until(lambda: "Start tuning" in text())
seen("tune")
page.find_element(By.NAME, "trials").send_keys("12")
click(By.XPATH, "//main//button[normalize-space()='Start tuning']")
until(lambda: "/studies/" in page.current_url)
page.execute_script("window.same = true")
until(lambda: "which no trial saw" in text(), 120)
assert page.execute_script("return window.same"), "the page was loaded anew"
until(lambda: drawn("img.plot"))
seen("study")

page.get(url + "/datasets")
drop = """
    const dropped = new DataTransfer();
    dropped.items.add(new File([arguments[0]], "dropped.csv"));
    const form = document.querySelector("form[data-upload]");
    form.dispatchEvent(new DragEvent("drop", { dataTransfer: dropped, bubbles: true, cancelable: true }));
"""
page.execute_script(drop, "x,y\n" + "".join(f"{n},{2 * n}\n" for n in range(20)))
click(By.ID, "preview-accept")
until(lambda: "/datasets/" in page.current_url and "20 rows" in text())
dropped = page.current_url

page.get(url + "/datasets")
page.find_element(By.XPATH, "//summary[.='Reading options']").click()
page.find_element(By.NAME, "read.date_format").send_keys("dmy")
page.find_element(By.NAME, "read.type").send_keys("zip=category\namount=float")
seen("reading-options")
page.execute_script(drop, "Sales\n\n;day;zip;amount\n0;01/02/2026;10115;1,5\n1;03/04/2026;80331;-\n")
click(By.ID, "preview-accept")
until(lambda: "How the file was read" in text() and "2026-02-01 to 2026-04-03" in text())
tab("How the file was read")
assert "read as text, as “Column types” says" in text(), text()
seen("notes")
page.get(dropped)


def tab_to(words):
    """Goes there by the keyboard alone, and presses Enter."""
    for _ in range(100):
        page.switch_to.active_element.send_keys(Keys.TAB)
        if page.switch_to.active_element.text == words:
            return page.switch_to.active_element.send_keys(Keys.ENTER)
    sys.exit(f"no way to '{words}' by the keyboard")


tab_to("Use as target")
until(lambda: "Start training" in text())
tab_to("Start training")
until(lambda: "/trainings/" in page.current_url)
print("a table dropped, and a training by the keyboard alone: well")

sections = "datasets trainings studies models registry deployments tasks workflows predict predictions files alerts jobs logs"
for name in ["", *sections.split()]:
    page.get(f"{url}/{name}")
    seen(name or "overview")

light = page
page = browser("dark")
for name, address in main_pages.items():
    page.get(address)
    seen(f"dark-{name}")
page.quit()
page = light

page.get(f"{url}/cluster")
until(lambda: text().count("active") >= 3)
os.kill(victim, signal.SIGKILL)
until(lambda: "1 of 2 db nodes unreachable" in text(), 30)
until(lambda: "The ledger has no quorum" in text())
seen("cluster")
page.get(f"{url}/files")
until(lambda: "may be out of date" in text() and "raw/penguins.csv" in text())
seen("stale-files")
page.get(deployment)
until(lambda: "may be out of date" in text() and f"Serves {first_version}" in text())
seen("stale-deployment")
page.get(dataset)
until(lambda: "344 rows" in text())
page.get(f"{url}/datasets/no-such-thing")
until(lambda: "there is no dataset" in text())
page.get_log("browser")
page.quit()

page = browser("dark")
for name, address in [("dark-overview", url), ("dark-model", model)]:
    page.get(address)
    seen(name)
page.quit()
