"""Previews a workbook, corrects its reading with clicks and keys, and stores it.

Usage: preview.py URL SCREENSHOT-DIRECTORY. The cluster must have no dataset whose name contains "previewed".
"""

import json
import pathlib
import sys
import tempfile
import urllib.request
import zipfile
from typing import Any
from xml.sax.saxutils import escape

from browser import Browser
from selenium.webdriver import ActionChains, Keys
from selenium.webdriver.support.ui import Select

SCREENS = {"desktop": (1280, 800), "phone": (390, 720)}

Rows = list[list[str | float]]

ORDERS: Rows = [
    ["Orders of 2026, as the shops reported them to the head office"],
    [],
    ["", "", "Sold", "Sold", "", ""],
    ["Region", "Store", "Units", "Price", "Manager", "Remark"],
    *(
        [["North", "South"][n % 2], 100 + n % 5, n, n + 0.25, f"Manager {n % 3}", "<b>paid"]
        for n in range(1, 61)
    ),
    ["Total", "", 1830, 1845, "", ""],
]
STORES: Rows = [["Store", "Area"], *([100 + n, 50.5 * n] for n in range(5))]


def write_workbook(path: pathlib.Path, sheets: dict[str, Rows]) -> None:
    """Writes the parts of an xlsx file that a reader needs."""

    def cell(row: int, column: int, value: str | float) -> str:
        place = f"{chr(ord('A') + column)}{row}"
        if isinstance(value, str):
            return value and f'<c r="{place}" t="inlineStr"><is><t>{escape(value)}</t></is></c>'
        return f'<c r="{place}"><v>{value}</v></c>'

    office = "http://schemas.openxmlformats.org/officeDocument/2006/relationships"
    tabs = "".join(f'<sheet name="{name}" sheetId="{n}" r:id="s{n}"/>' for n, name in enumerate(sheets, 1))
    links = "".join(
        f'<Relationship Id="s{n}" Type="{office}/worksheet" Target="worksheets/sheet{n}.xml"/>'
        for n in range(1, len(sheets) + 1)
    )
    root = f'<Relationship Id="w" Type="{office}/officeDocument" Target="xl/workbook.xml"/>'
    with zipfile.ZipFile(path, "w") as archive:
        archive.writestr("_rels/.rels", f"<Relationships>{root}</Relationships>")
        archive.writestr(
            "xl/workbook.xml", f'<workbook xmlns:r="{office}"><sheets>{tabs}</sheets></workbook>'
        )
        archive.writestr("xl/_rels/workbook.xml.rels", f"<Relationships>{links}</Relationships>")
        for n, rows in enumerate(sheets.values(), 1):
            data = "".join(
                f'<row r="{row}">{"".join(cell(row, *pair) for pair in enumerate(values))}</row>'
                for row, values in enumerate(rows, 1)
            )
            archive.writestr(
                f"xl/worksheets/sheet{n}.xml", f"<worksheet><sheetData>{data}</sheetData></worksheet>"
            )


def stored(browser: Browser, name: str) -> list[dict[str, Any]]:
    with urllib.request.urlopen(f"{browser.url}/v1/datasets?search={name}") as response:
        return list(json.load(response)["items"])


def expect_header(browser: Browser, numbers: list[int]) -> None:
    expected = [f"preview-line-{number}" for number in numbers]
    browser.until(
        lambda: browser.attributes("tr.header button", "id") == expected, f"the header is not {numbers}"
    )


def use_line(browser: Browser, number: int, label: str) -> None:
    browser.click(f"#preview-line-{number}")
    browser.click(f"//tr[@class='corrections'][not(@hidden)]//button[.='{label}']")


def correct_a_workbook(browser: Browser, directory: pathlib.Path) -> None:
    name = f"previewed-{browser.label}"
    write_workbook(directory / f"{name}.xlsx", {"Stores": STORES, "Orders": ORDERS})
    browser.open("datasets")
    browser.find("#file").send_keys(str(directory / f"{name}.xlsx"))
    browser.wait_for("Nothing is stored yet")
    browser.press("Stores")
    browser.wait_for("Found 5 rows and 2 columns")
    browser.press("Orders")
    browser.wait_for("Found 60 rows and 6 columns")
    use_line(browser, 3, "Header")
    expect_header(browser, [3])
    use_line(browser, 4, "Last header line")
    expect_header(browser, [3, 4])
    browser.check("preview")

    use_line(browser, 4, "Header")
    expect_header(browser, [4])
    use_line(browser, 62, "Last row")
    browser.wait_for("Found 58 rows")

    # The focus has returned to the line. Go from there to line 6, and to its third correction.
    keys = ActionChains(browser.driver)
    keys.send_keys(Keys.HOME, *[Keys.ARROW_DOWN] * 4, Keys.ENTER).perform()
    browser.check("preview-corrections")
    keys.send_keys(*[Keys.TAB] * 3).perform()
    assert browser.driver.switch_to.active_element.text == "First row"
    keys.send_keys(Keys.ENTER).perform()
    browser.wait_for("Found 57 rows")
    assert browser.driver.switch_to.active_element.get_attribute("id") == "preview-line-6"

    Select(browser.find("[data-column=Region]")).select_by_visible_text("integer")
    browser.wait_for("cannot be read this way")
    assert not browser.attributes("#preview-accept", "id")
    browser.check("preview-error")
    Select(browser.find("[data-column=Region]")).select_by_visible_text("detect")
    browser.wait_for("Found 57 rows")
    Select(browser.find("[data-column=Store]")).select_by_visible_text("category")
    assert not stored(browser, name)

    browser.click("#preview-accept:enabled")
    browser.wait_for("This table has 57 rows")
    [dataset] = stored(browser, name)
    columns = {column["name"]: column for column in dataset["columns"]}
    assert (columns["Store"]["type"], columns["Units"]["type"]) == ("text", "integer"), columns
    units = columns["Units"]["summary"]["numeric"]
    assert (units["min"], units["max"]) == (2, 58), columns


def choose_another_file(browser: Browser, directory: pathlib.Path) -> None:
    """The corrections of one file do not apply to the next, and a failed reading can be corrected."""
    (directory / "ragged.csv").write_text("x,y\n1,2\n3,4\n5,6\n7,8\n9,10,11,12\n")
    (directory / "rows.ndjson").write_text('{"a": 1}\n{"a": 2}\n')
    browser.open("")
    browser.find("#file").send_keys(str(directory / "ragged.csv"))
    browser.wait_for("cannot be read this way")
    assert browser.attributes("tr.error button", "id") == ["preview-line-6"]
    use_line(browser, 5, "Last row")
    browser.wait_for("Found 4 rows")
    browser.find("#file").send_keys(str(directory / "rows.ndjson"))
    browser.wait_for("Found 2 rows and 1 column")
    browser.check("preview-json")


def main() -> None:
    url, screenshots = sys.argv[1:]
    for label, (width, height) in SCREENS.items():
        with Browser(url, label, width, height, pathlib.Path(screenshots)) as browser:
            with tempfile.TemporaryDirectory() as directory:
                correct_a_workbook(browser, pathlib.Path(directory))
                choose_another_file(browser, pathlib.Path(directory))


if __name__ == "__main__":
    main()
