"""Retypes a column, reruns an edited training, moves the threshold, and shows partial dependence."""

from browser import Browser
from selenium.webdriver import Keys
from selenium.webdriver.support.ui import Select


def confusion_matrix(browser: Browser) -> list[int]:
    return [int(text) for text in browser.attributes("#threshold td [data-cell]", "textContent")]


def explore(browser: Browser) -> None:
    """Needs the dataset `penguins`."""
    browser.open("datasets/penguins")
    browser.press("Change a column type")
    Select(browser.find("#retype [name=column]")).select_by_value("year")
    browser.press("Change type")
    browser.wait_for("penguins.retyped")
    browser.until(lambda: browser.find("//tr[td[1]='year']/td[3]").text == "text")

    browser.click("//tr[td[1]='sex']//a")
    browser.press("Advanced options")
    browser.click("//summary[starts-with(., 'Select algorithms')]")
    browser.type("[name=models]", "logistic")
    browser.press("Start training")
    browser.press("Edit and rerun")
    browser.type("[name=seed]", "5")
    assert browser.attributes("[name=models]", "value") == ["logistic"]
    browser.press("Start training")
    browser.wait_for("seed 5")
    browser.wait_for("Try the model")
    browser.assert_unclipped(".ranking")

    browser.click(".leaderboard tbody a")
    browser.tab("Threshold")
    before = confusion_matrix(browser)
    browser.find("#cut").send_keys(Keys.HOME)
    after = confusion_matrix(browser)
    assert after[1] > before[1], "a lower threshold has more false positives"
    assert sum(after) == sum(before)
    browser.check("threshold")

    browser.tab("Features")
    browser.press("Partial dependence")
    Select(browser.until(lambda: browser.find("select[name=feature]"))).select_by_value("bill_length_mm")
    browser.press("Show")
    browser.wait_for("by bill_length_mm")
    assert browser.find(".dependence polyline").is_displayed()
    browser.check("dependence")

    browser.open("trainings?search=retyped")
    browser.wait_for("seed 5, ID")
    browser.check("namesakes")
    if not browser.is_phone:
        browser.assert_unclipped("#list .wide")
