"""Goes from a list of orders to a workbook of forecasts, without typing anything.

Usage: planner.py URL SCREENSHOT-DIRECTORY. The cluster must be empty.
"""

import csv
import datetime
import pathlib
import random
import sys
import tempfile

from analyst import convert
from browser import Browser

PRICES = {"Furniture": 350, "Office supplies": 120, "Technology": 450}

# Returns the boxes of the visible labels of the chart.
LABELS = """
    return Array.from(document.querySelectorAll("#chart text"), (label) => label.getBoundingClientRect())
        .filter((box) => box.width > 0).map((box) => [box.left, box.top, box.right, box.bottom]);
"""


def write_orders(file: pathlib.Path) -> None:
    """Writes four years of orders that peak in December, and end on 9 January."""
    draw = random.Random(1)
    lines = ["Order ID,Order Date,Ship Date,Category,Sales,Quantity"]
    for offset in range(4 * 365 + 10):
        day = datetime.date(2021, 1, 1) + datetime.timedelta(offset)
        for _ in range(draw.randrange(2, 6) * (2 if day.month == 12 else 1)):
            category = draw.choice(list(PRICES))
            shipped = day + datetime.timedelta(draw.randrange(6))
            sales = PRICES[category] * draw.uniform(0.5, 1.5)
            lines.append(f"O-{len(lines)},{day},{shipped},{category},{sales:.2f},{draw.randrange(1, 9)}")
    file.write_text("\n".join(lines) + "\n")


def check_chart(browser: Browser) -> None:
    """Checks that the labels are full size, on the screen and apart, and that the band has an area."""
    boxes = browser.driver.execute_script(LABELS)
    assert len(boxes) >= 6, boxes
    for index, (left, top, right, bottom) in enumerate(boxes):
        assert left >= 0 and right <= browser.width and bottom - top >= 12, boxes[index]
        for other in boxes[:index]:
            assert right < other[0] or other[2] < left or bottom < other[1] or other[3] < top, (index, other)
    band = browser.find("#chart polygon.band").rect
    assert band["width"] > 30 and band["height"] > 30, band


def download(browser: Browser, directory: pathlib.Path) -> list[dict[str, str]]:
    """Downloads the workbook, and returns the rows that LibreOffice finds in it."""
    directory.mkdir()
    downloads = {"behavior": "allow", "downloadPath": str(directory)}
    browser.driver.execute_cdp_cmd("Browser.setDownloadBehavior", downloads)
    browser.press("Download workbook")
    workbook = browser.until(lambda: next(directory.glob("*.xlsx"), None), "nothing was downloaded")
    convert(workbook, "csv:Text - txt - csv (StarCalc):44,34,76,1,,0,false,true,false", directory)
    with workbook.with_suffix(".csv").open(newline="", encoding="utf-8") as file:
        return list(csv.DictReader(file))


def forecast(browser: Browser) -> None:
    browser.leave("Forecast…")
    browser.check("form")
    browser.leave("Start forecast")
    browser.wait_for("All series")
    browser.check("forecast")
    check_chart(browser)
    browser.tab("Backtest")
    browser.check("backtest")
    worst = browser.find("#worst a").text
    browser.click("#worst a")
    browser.until(lambda: "series=" in browser.driver.current_url)
    browser.until(lambda: browser.find("#chart h2").text == f"Sales: {worst}")
    browser.check("series")


def main(url: str, directory: str) -> None:
    screenshots = pathlib.Path(directory)
    screenshots.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory() as temporary:
        work = pathlib.Path(temporary)
        write_orders(work / "orders.csv")
        with Browser(url, "planner-desktop", 1280, 800, screenshots) as browser:
            browser.open("")
            browser.find("#file").send_keys(str(work / "orders.csv"))
            browser.press("Use this table")
            browser.wait_for("This table has")
            forecast(browser)
            rows = download(browser, work / "download")
        assert len(rows) == 3 * 12 and list(rows[0])[2:] == ["forecast", "lower", "upper"], rows[:2]
        for category, price in PRICES.items():
            # A day has 3.5 orders in three categories, and December has twice as many.
            expected = price * 3.5 / 3 * (365 + 31)
            total = sum(float(row["forecast"]) for row in rows if row["Category"] == category)
            assert abs(total / expected - 1) < 0.15, (category, total, expected)
        with Browser(url, "planner-phone", 390, 720, screenshots) as browser:
            browser.open("datasets/orders")
            forecast(browser)


if __name__ == "__main__":
    main(*sys.argv[1:])
