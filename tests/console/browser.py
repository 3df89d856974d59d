"""Headless Chromium at one screen size, with the checks that every page of the console must pass."""

import pathlib
import shutil
import signal
import sys

from axe_selenium_python import Axe
from selenium import webdriver
from selenium.common.exceptions import (
    ElementClickInterceptedException,
    NoSuchElementException,
    StaleElementReferenceException,
)
from selenium.webdriver.common.by import By
from selenium.webdriver.support.ui import WebDriverWait

# A live update may replace or move an element between finding and using it.
TRANSIENT = [NoSuchElementException, StaleElementReferenceException, ElementClickInterceptedException]

# Returns the elements that stick out of the screen, unless an ancestor scrolls or clips them.
OVERFLOWING = """
    const width = arguments[0];
    const clips = (element) => element !== document.body
        && (getComputedStyle(element).overflowX !== "visible" || clips(element.parentElement));
    const outside = Array.from(document.querySelectorAll("body *"))
        // Measuring the hidden content of a closed disclosure forces a layout for each element.
        .filter((element) => element.checkVisibility())
        .filter((element) => element.getBoundingClientRect().right > width + 0.5)
        .filter((element) => !clips(element.parentElement))
        .map((element) => element.outerHTML.slice(0, 120));
    return document.documentElement.scrollWidth > width ? ["the page", ...outside] : outside;
"""


class Browser:
    def __init__(self, url, label, width, height, screenshots):
        self.url = url
        self.label = label
        self.width = width
        self.is_phone = width < 600
        self.screenshots = screenshots
        options = webdriver.ChromeOptions()
        for flag in ["--headless=new", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage"]:
            options.add_argument(flag)
        options.set_capability("goog:loggingPrefs", {"browser": "ALL"})
        self.driver = webdriver.Chrome(options, webdriver.ChromeService(shutil.which("chromedriver")))
        self.driver.set_script_timeout(60)
        screen = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": self.is_phone}
        self.driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", screen)

    def __enter__(self):
        # Chromium would outlive a test that is terminated.
        signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
        return self

    def __exit__(self, error_type, *_):
        if error_type:
            self.driver.save_screenshot(self.screenshots / f"{self.label}-failure.png")
        self.driver.quit()

    def open(self, path):
        self.driver.get(f"{self.url}/{path}")

    def until(self, condition, message=""):
        return WebDriverWait(self.driver, 120, 0.1, TRANSIENT).until(lambda _: condition(), message)

    def find(self, selector):
        """Finds an element by CSS selector, or by XPath if the selector starts with a slash."""
        return self.driver.find_element(By.XPATH if selector.startswith("/") else By.CSS_SELECTOR, selector)

    def attributes(self, selector, name):
        script = "return Array.from(document.querySelectorAll(arguments[0]), (node) => node[arguments[1]])"
        return self.driver.execute_script(script, selector, name)

    def wait_for(self, text):
        self.until(lambda: text in self.attributes("main", "innerText")[0], f"no '{text}' on the page")

    def click(self, selector):
        def attempt():
            element = self.find(selector)
            # The driver would scroll it to an edge, where the header or the list's actions cover it.
            self.driver.execute_script("arguments[0].scrollIntoView({block: 'center'})", element)
            element.click()
            return True

        self.until(attempt, f"cannot click {selector}")

    def press(self, label):
        """Clicks the button, link or disclosure with this label."""
        self.click(f"//main//*[self::button or self::a or self::summary][normalize-space()='{label}']")

    def leave(self, label: str) -> None:
        """Presses a button, and waits until the page that it leads to has loaded."""
        self.driver.execute_script("window.isLeft = true")
        self.press(label)
        has_loaded = "return !window.isLeft && document.readyState === 'complete'"
        self.until(lambda: self.driver.execute_script(has_loaded), f"'{label}' leads nowhere")

    def tab(self, label):
        """Opens the tab with this label."""
        tab = f"//*[@role='tab'][.='{label}']"
        self.click(tab)
        assert self.find(tab).get_attribute("aria-selected") == "true"

    def type(self, selector, text):
        field = self.until(lambda: self.find(selector))
        field.clear()
        field.send_keys(text)

    def navigate(self, label):
        """Follows a link in the navigation, which is folded on a phone."""
        link = f"//nav[@id='menu']//a[.='{label}']"
        assert self.find("#menu").is_displayed() != self.is_phone
        assert self.find("button.menu").is_displayed() == self.is_phone
        if self.is_phone:
            self.click("button.menu")
        if not self.find(link).is_displayed():
            self.click("#menu summary")
        self.click(link)
        self.until(lambda: self.find("h1").text == label)

    def assert_fits(self):
        overflowing = self.driver.execute_script(OVERFLOWING, self.width)
        assert not overflowing, f"{self.driver.current_url} is wider than {self.width} px: {overflowing[:5]}"

    def assert_unclipped(self, selector):
        """Checks that an area which can scroll sideways does not need to."""
        needed, shown = (self.attributes(selector, name)[0] for name in ("scrollWidth", "clientWidth"))
        assert 0 < needed <= shown, f"{selector} needs {needed} px, and has {shown}"

    def check(self, name):
        """Saves a screenshot, and checks the layout, accessibility (WCAG 2 AA) and the browser's log."""
        self.driver.execute_script("scrollTo(0, 0)")
        self.driver.save_screenshot(self.screenshots / f"{self.label}-{name}.png")
        self.assert_fits()
        axe = Axe(self.driver)
        # The Content Security Policy would block an injected script element.
        source = pathlib.Path(axe.script_url).read_text()
        self.driver.execute_cdp_cmd("Runtime.evaluate", {"expression": source})
        violations = axe.run(options={"runOnly": ["wcag2a", "wcag2aa"]})["violations"]
        assert not violations, f"{name}: {axe.report(violations)}"
        errors = [entry for entry in self.driver.get_log("browser") if entry["level"] == "SEVERE"]
        assert not errors, f"{name}: {errors}"
        print(f"{self.label} {name}: ok", flush=True)
