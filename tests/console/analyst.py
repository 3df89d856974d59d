"""Goes from a report's workbook to a workbook of explained predictions, without typing anything.

Usage: analyst.py URL SCREENSHOT-DIRECTORY. The cluster must be empty. LibreOffice writes the inputs and reads
the results.
"""

import csv
import pathlib
import random
import subprocess
import sys
import tempfile

from browser import Browser
from selenium.webdriver.support.ui import Select

Row = dict[str, str]

CONTRACTS = ["Monthly", "One year", "Two years"]


def convert(file: pathlib.Path, target: str, directory: pathlib.Path, *options: str) -> None:
    profile = f"-env:UserInstallation={(directory / 'profile').as_uri()}"
    output = ["--convert-to", target, "--outdir", str(directory)]
    command = ["soffice", profile, "--headless", *options, *output, str(file)]
    subprocess.run(command, check=True, capture_output=True, timeout=300)


def customers(numbers: range) -> list[list[str]]:
    """Returns customers who leave if they pay monthly and call often, with some exceptions."""
    rows = []
    for number in numbers:
        draw = random.Random(number)
        contract = draw.choice(CONTRACTS)
        calls = draw.randrange(8)
        risk = 0.9 if contract == "Monthly" and calls >= 3 else 0.1
        left = "Yes" if draw.random() < risk else "No"
        months = draw.randrange(1, 72)
        rows.append([f"C-{number:04}", contract, str(months), str(draw.randrange(20, 110)), str(calls), left])
    return rows


def write_report(name: str, rows: list[list[str]], has_target: bool, work: pathlib.Path) -> pathlib.Path:
    """Writes a workbook with a title, two header lines with merged cells, and a row of totals."""
    width = 6 if has_target else 5
    groups = [(2, "Customer"), (3, "Usage"), (1, "Outcome")][: 3 if has_target else 2]
    header = ["ID", "Contract", "Months", "Charges", "Calls", "Left"]
    totals = ["Total", "", *(str(sum(int(row[column]) for row in rows)) for column in (2, 3, 4)), ""]
    lines = [
        f'<td colspan="{width}">Customer retention report</td>',
        "<td></td>",
        "".join(f'<td colspan="{span}">{label}</td>' for span, label in groups),
        *("".join(f"<td>{cell}</td>" for cell in row[:width]) for row in [header, *rows, totals]),
    ]
    page = work / f"{name}.html"
    page.write_text(
        f"<html><body><table>{''.join(f'<tr>{line}</tr>' for line in lines)}</table></body></html>"
    )
    convert(page, "xlsx:Calc MS Excel 2007 XML", work, "--infilter=HTML (StarCalc)")
    return work / f"{name}.xlsx"


def train(browser: Browser, report: pathlib.Path) -> None:
    browser.open("")
    browser.find("#file").send_keys(str(report))
    browser.press("Use this table")
    browser.wait_for("This table has 400 rows")
    browser.check("dataset")
    browser.click("//tr[contains(td[1], 'Left')]//a")
    browser.wait_for("Start training")
    browser.check("train")
    assert not browser.find("[name=seed]").is_displayed() and browser.find("[name=feature]").is_displayed()
    browser.leave("Start training")
    browser.wait_for("beats the baseline")
    browser.wait_for("Try the model")


def predict(browser: Browser, predictor: str, report: pathlib.Path, directory: pathlib.Path) -> list[Row]:
    """Predicts a file, downloads the workbook, and returns the rows that LibreOffice finds in it."""
    directory.mkdir()
    downloads = {"behavior": "allow", "downloadPath": str(directory)}
    browser.driver.execute_cdp_cmd("Browser.setDownloadBehavior", downloads)
    browser.navigate("Predict")
    choice = browser.find(f"optgroup[label='{predictor}'] option").get_attribute("value")
    Select(browser.find("[name=predictor]")).select_by_value(choice)
    browser.find("#predict [name=file]").send_keys(str(report))
    browser.check("predict")
    browser.leave("Predict")
    browser.wait_for("are ready")
    browser.check("prediction")
    browser.press("Download workbook")
    workbook = browser.until(lambda: next(directory.glob("*.xlsx"), None), "nothing was downloaded")
    assert workbook.name.startswith(f"{report.stem}-"), workbook
    convert(workbook, "csv:Text - txt - csv (StarCalc):44,34,76", directory)
    with workbook.with_suffix(".csv").open(newline="", encoding="utf-8") as file:
        return list(csv.DictReader(file))


def check_result(result: list[Row], rows: list[list[str]]) -> None:
    assert [list(row.values())[:5] for row in result] == [row[:5] for row in rows], result[:2]
    agreements = 0
    for predicted, (_, contract, _, _, calls, _) in zip(result, rows, strict=True):
        is_at_risk = contract == "Monthly" and int(calls) >= 3
        agreements += (predicted["prediction"] == "Yes") == is_at_risk
        reasons = [predicted[f"reason_{rank}"] for rank in (1, 2, 3)]
        assert all(reasons) and 0 < float(predicted["probability_Yes"].rstrip("%")) < 100, predicted
        if is_at_risk:
            assert any("Contract is Monthly" in reason for reason in reasons), predicted
    assert agreements >= 0.9 * len(rows), agreements


def main(url: str, directory: str) -> None:
    screenshots = pathlib.Path(directory)
    screenshots.mkdir(parents=True, exist_ok=True)
    rows = customers(range(400, 460))
    with tempfile.TemporaryDirectory() as temporary:
        work = pathlib.Path(temporary)
        history = write_report("history", customers(range(400)), True, work)
        current = write_report("current", rows, False, work)
        with Browser(url, "analyst-desktop", 1280, 800, screenshots) as browser:
            train(browser, history)
            training = browser.driver.current_url
            by_model = predict(browser, "Trained models", current, work / "model")
            check_result(by_model, rows)
            browser.driver.get(training)
            browser.leave("Deploy…")
            browser.click("#deploy button")
            browser.wait_for("Serves ")
        with Browser(url, "analyst-phone", 390, 720, screenshots) as browser:
            browser.open("")
            assert predict(browser, "Deployments", current, work / "deployment") == by_model
            browser.until(lambda: browser.find("#task .badge").text == "success")
            browser.leave("task")
            browser.wait_for("60 of 60")


if __name__ == "__main__":
    main(*sys.argv[1:])
