"""Single sign-on through the API, the console, the command line and Python."""

import base64
import json
import os
import pty
import re
import shutil
import socket
import subprocess
import termios
import time
from pathlib import Path

import dml
import pandas as pd
import pytest
from conftest import PROGRAM
from jwcrypto import jwk
from selenium import webdriver
from selenium.webdriver.common.by import By


def start_login(site, page="/"):
    """Returns a new browser, and the provider's page to which the console sends it."""
    browser = site.session(accept="text/html")
    response = browser.get(f"{site.url}/login", params={"next": page}, allow_redirects=False)
    return browser, response.headers["location"]


def shown_code(site, url, user):
    page = site.session(accept="text/html").get(site.provider.authorize(url, user))
    return re.search('id="code">(.*?)<', page.text)[1]


def session_token(site, user):
    started = site.session().get(f"{site.url}/v1/login").json()
    request = {"verifier": started["verifier"], "code": shown_code(site, started["url"], user)}
    return site.session().post(f"{site.other_url}/v1/login/tokens", json=request).json()["token"]


def test_groups_give_owners_and_scopes(site):
    token = site.provider.token("analyst", aud=["dml-api", "another"])
    assert site.call(token).json() == dict(name="analyst", owner="hr", scope="write", other_owners=["sales"])
    assert site.call(token, "PUT", "/v1/files/pay", data=b"1").ok
    assert site.call(f"{token}~sales", "PUT", "/v1/files/pay", data=b"1").status_code == 403
    assert site.call(f"{token}~sales", "GET", "/v1/files/hr:pay").status_code == 404
    for refused in (f"{token}~ops", site.provider.token("guest"), site.provider.token(realm=None)):
        assert [site.call(refused, path=path).status_code for path in ("/v1/datasets", "/v2")] == [403, 403]
    for is_verified, name in ((True, "a@example.com"), (False, "writer")):
        token = site.provider.token(email="a@example.com", email_verified=is_verified)
        assert site.call(token).json()["name"] == name


def test_a_retry_with_a_renewed_token_takes_effect_once(site):
    def start(token):
        run = {"source": 'name = "w"\n[steps.a]\nset = { a = 1 }'}
        return site.call(token, "POST", "/v1/runs", json=run, headers={"idempotency-key": "k"}).json()["id"]

    assert start(site.provider.token(jti="1")) == start(site.provider.token(jti="2"))


def test_invalid_tokens_are_refused_with_the_reason(site):
    sign = site.provider.token
    header, claims, _ = sign("operator").split(".")
    unsigned = base64.urlsafe_b64encode(b'{"alg": "none"}').decode()
    for token, reason in [
        (sign(exp=int(time.time()) - 600), "expired"),
        (sign(nbf=int(time.time()) + 3000), "not valid yet"),
        (sign(aud="another"), "its audience is 'another', not 'dml'"),
        (sign(iss=site.provider.issuer + "/other"), "issuer"),
        *((sign(**{claim: None}), f"claim: {claim}") for claim in ("iss", "aud", "sub", "exp")),
        (sign(key=jwk.JWK.generate(kty="oct", size=256), algorithm="HS256"), "not a JWT"),
        (f"{unsigned}.{claims}.", "not a JWT"),
        (f"{header}.{claims}.{sign().split('.')[2]}", "no current key"),
        (sign(iat=int(time.time())) + ".verifier", "another sign-in"),
    ]:
        response = site.call(token)
        assert response.status_code == 401 and reason in response.json()["detail"], response.text


def test_a_bearer_token_must_be_meant_for_the_cluster(site):
    sign = site.provider.token
    for token in [sign(azp="dml"), sign(azp="billing", aud="dml-api"), sign(aud=None, client_id="dml")]:
        assert site.call(token).ok
    assert site.call(sign(azp="app", aud="dml-api", nonce="x", scp="read")).ok
    id_token = session_token(site, "operator").rsplit(".", 1)[0]
    for token, reason in [
        (sign("operator", azp="wiki", aud=["dml", "account"]), "application 'wiki'"),
        (sign(aud=None, client_id="wiki"), "application 'wiki'"),
        (id_token, "ID token"),
        (sign(iss="https://sts.windows.net/tenant/"), "requestedAccessTokenVersion"),
    ]:
        response = site.call(token)
        assert response.status_code == 401 and reason in response.json()["detail"], response.text
    assert "more groups" in site.call(sign(realm=None, _claim_names={"realm.groups": "src1"})).text


def test_the_setting_clients_admits_only_its_applications_and_the_cluster(site):
    for client, audience, statuses in [
        ("dml", "dml", [200, 200]),
        ("billing", "dml", [401, 200]),
        ("billing", ["dml", "account"], [401, 200]),
        ("billing", "another", [401, 401]),
        ("wiki", "dml-api", [200, 401]),
    ]:
        session = site.session(authorization=f"Bearer {site.provider.token(azp=client, aud=audience)}")
        without_and_with = [session.get(f"{url}/v1/whoami").status_code for url in (site.url, site.other_url)]
        assert without_and_with == statuses, (client, audience)


def test_a_terminal_takes_a_code_that_is_longer_than_its_line_buffer(site):
    keyboard, terminal = pty.openpty()
    with subprocess.Popen(site.command("login"), stdin=terminal, stderr=subprocess.PIPE, text=True) as login:
        url = next(line.strip() for line in login.stderr if line.startswith("http"))
        deadline = time.monotonic() + 120
        while termios.tcgetattr(terminal)[3] & termios.ICANON:
            assert time.monotonic() < deadline
            time.sleep(0.05)
        os.write(keyboard, (" " * 5000 + shown_code(site, url, "writer") + "\r").encode())
        assert login.wait(120) == 0
    assert termios.tcgetattr(terminal)[3] & termios.ICANON
    assert site.dml("logout").returncode == 0


def test_every_algorithm(site):
    rsa = jwk.JWK.generate(kty="RSA", size=2048)
    keys = dict.fromkeys(["RS256", "RS384", "RS512", "PS256", "PS384", "PS512"], rsa)
    keys |= {f"ES{bits}": jwk.JWK.generate(kty="EC", crv=f"P-{bits}") for bits in (256, 384)}
    keys["EdDSA"] = jwk.JWK.generate(kty="OKP", crv="Ed25519")
    site.provider.extra_keys = list(keys.values())
    for algorithm, key in keys.items():
        assert site.call(site.provider.token(key=key, algorithm=algorithm)).ok, algorithm


def test_a_session_outlasts_its_id_token_but_not_its_lifetime(site):
    _, claims, _, verifier = session_token(site, "writer").split(".")
    nonce = json.loads(base64.urlsafe_b64decode(claims + "=="))["nonce"]
    for hours, status in ((7, 200), (9, 401)):
        issued = int(time.time()) - hours * 3600
        id_token = site.provider.token(nonce=nonce, iat=issued, exp=issued + 300)
        assert site.call(f"{id_token}.{verifier}").status_code == status
        assert site.call(id_token).status_code == 401


def test_another_worker_finishes_a_sign_in(site):
    browser, url = start_login(site, "/datasets?q=a")
    callback = site.provider.authorize(url, "joiner").replace(site.url, site.other_url)
    assert "another browser" in start_login(site)[0].get(callback).text
    page = browser.get(callback)
    assert (page.status_code, page.url) == (200, f"{site.url}/datasets?q=a")
    assert "joiner" in browser.get(f"{site.other_url}/").text
    assert len(browser.cookies) > 1
    for cookie in browser.cookies:
        assert cookie.secure and cookie.has_nonstandard_attr("HttpOnly") and len(cookie.value) < 4000
    foreign = {"origin": site.provider.issuer.removesuffix("/o")}
    assert browser.put(f"{site.url}/v1/files/a", b"1", headers=foreign).status_code == 403
    assert browser.get(callback).status_code == 401


@pytest.mark.parametrize(
    "field, reason",
    [("state", "another browser"), ("nonce", "another sign-in"), ("code_challenge", "code is wrong")],
)
def test_a_changed_request_fails(site, field, reason):
    browser, url = start_login(site)
    changed = re.sub(f"&{field}=[^&]+", f"&{field}={'A' * 43}", url)
    assert reason in browser.get(site.provider.authorize(changed, "writer")).text
    assert browser.get(f"{site.url}/").status_code == 401


def test_a_sign_in_needs_a_group_and_stays_on_the_site(site):
    browser, url = start_login(site)
    assert "guest is in no group" in browser.get(site.provider.authorize(url, "guest")).text
    assert not browser.cookies
    deadline = time.monotonic() + 120
    expected = {"user": "guest", "action": "GET /login/callback", "outcome": "refused"}.items()
    token = site.provider.token("operator")
    while not any(expected <= event.items() for event in site.call(token, path="/v1/audit").json()["items"]):
        assert time.monotonic() < deadline
        time.sleep(0.1)
    browser, url = start_login(site, site.provider.issuer)
    response = browser.get(site.provider.authorize(url, "writer"), allow_redirects=False)
    latest = site.call(token, path="/v1/audit?action=callback").json()["items"][0]
    assert (latest["user"], latest["outcome"]) == ("writer", "succeeded")
    assert response.headers["location"] == f"{site.url}/"


def test_the_reason_for_a_refused_sign_in_is_logged_and_not_shown(site):
    browser, url = start_login(site)
    state = re.search("&state=([^&]+)", url)[1]
    for given, reason in [(state, "the user is not assigned"), ("unknown", "no sign-in has begun")]:
        query = {"state": given, "error": "access_denied", "error_description": reason}
        page = browser.get(f"{site.url}/login/callback", params=query).text
        assert "access_denied" in page and reason not in page
    log = site.call(site.provider.token("operator"), path="/v1/logs?limit=2000").text
    assert "the user is not assigned" in log and "no sign-in has begun" not in log


@pytest.mark.parametrize("error", ["invalid_grant", "invalid_request"])
def test_the_reason_for_a_refused_code_is_shown(site, monkeypatch, error):
    def refuse(environment, start_response, original=site.provider.application):
        if environment["PATH_INFO"] != "/o/token/":
            return original(environment, start_response)
        environment["wsgi.input"].read(int(environment["CONTENT_LENGTH"]))
        start_response("400 Bad Request", [("content-type", "application/json")])
        return [json.dumps({"error": error, "error_description": "wrong type of redirect URI"}).encode()]

    monkeypatch.setattr(site.provider, "application", refuse)
    request = {"verifier": site.session().get(f"{site.url}/v1/login").json()["verifier"], "code": "any"}
    detail = site.session().post(f"{site.url}/v1/login/tokens", json=request).json()["detail"]
    assert "wrong type of redirect URI" in detail and "check client_id" not in detail


def test_chromium_signs_in_switches_owner_and_signs_out(site):
    options = webdriver.ChromeOptions()
    options.accept_insecure_certs = True
    for flag in ["--headless=new", "--no-sandbox", "--disable-dev-shm-usage", "--window-size=1280,1200"]:
        options.add_argument(flag)
    with webdriver.Chrome(options, webdriver.ChromeService(shutil.which("chromedriver"))) as driver:
        driver.implicitly_wait(60)
        driver.get(site.provider.issuer.removesuffix("o"))
        driver.add_cookie({"name": "user", "value": "analyst"})
        driver.get(f"{site.url}/files")
        driver.find_element(By.LINK_TEXT, "Sign in").click()
        switch = driver.find_element(By.XPATH, "//button[.='Switch to sales']")
        assert driver.current_url == f"{site.url}/files"
        switch.click()
        driver.find_element(By.XPATH, "//form[contains(., 'sales · read')]/button[.='Sign out']").click()
        driver.find_element(By.LINK_TEXT, "Sign in")
        assert not driver.get_cookies()


def test_the_command_line_signs_in_for_python_too(site):
    assert "dml login" in site.dml("whoami").stderr
    assert "owner hr" in site.dml("--token", site.provider.token(), "whoami").stdout
    pipes = dict(stdin=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
    with subprocess.Popen(site.command("login", "--owner", "sales"), **pipes) as login:
        url = next(line.strip() for line in login.stderr if line.startswith("http"))
        login.communicate(shown_code(site, url, "analyst") + "\n", timeout=120)
    assert login.returncode == 0
    assert Path(os.environ["XDG_CONFIG_HOME"], "dml/sessions.json").stat().st_mode & 0o077 == 0
    assert site.dml("whoami").stdout.startswith("analyst (owner sales, scope read)")
    assert dml.Cluster(site.url, ca=site.ca).whoami()["owner"] == "sales"
    with pytest.raises(dml.Problem, match="no-token"):
        dml.Cluster([site.url, site.other_url], ca=site.ca).whoami()
    assert [site.dml(command).returncode for command in ("logout", "whoami")] == [0, 1]


@pytest.mark.parametrize(
    ("audience", "settings", "status", "message"),
    [
        ("account", "oidc.toml", 2, "every application of the provider"),
        ("api://default", "oidc.toml", 2, "every application of the provider"),
        ("dml-api", "oidc.toml", 0, "warning: any application"),
        ("dml", "oidc.toml", 0, ""),
        ("account", "clients.toml", 0, ""),
    ],
)
def test_audiences_need_clients(site, tmp_path, audience, settings, status, message):
    file = tmp_path / "oidc.toml"
    file.write_text((site.directory / settings).read_text().replace("dml-api", audience))
    up = [PROGRAM, "up", "--in-memory", "--exit-with-stdin", "--listen=127.0.0.1:0", "--oidc", file]
    identity = ["--identity", site.directory / "cluster.pem"]
    result = subprocess.run([*up, *identity], input="", capture_output=True, text=True, timeout=120)
    assert result.returncode == status and message in result.stderr, result.stderr
    assert ("`clients`" in result.stderr) == bool(message)


def test_an_invited_client_acts_as_the_user_who_signed_in(site, tmp_path):
    def run(*arguments):
        return subprocess.check_output([PROGRAM, "--data", tmp_path, *arguments], text=True, timeout=120)

    invited = site.dml("--identity", site.directory / "admin.pem", "invite", "--client", "--json")
    run("join", json.loads(invited.stdout)["invitation"])
    machine = run("whoami")
    pipes = dict(stdin=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
    with subprocess.Popen([PROGRAM, "--data", tmp_path, "login"], **pipes) as login:
        url = next(line.strip() for line in login.stderr if line.startswith("http"))
        login.communicate(shown_code(site, url, "analyst") + "\n", timeout=120)
    assert run("whoami").startswith("analyst (owner hr")
    assert dml.local(tmp_path).whoami()["name"] == "analyst"
    run("logout")
    assert run("whoami") == machine


def test_an_administrator_signs_in_from_python_and_issues_a_deployment_token(site, monkeypatch, capsys):
    def paste(_):
        return shown_code(site, re.search(r"http\S+", capsys.readouterr().out)[0], "operator")

    monkeypatch.setattr("getpass.getpass", paste)
    cluster = dml.Cluster(site.url, ca=site.ca)
    assert cluster.login()["scope"] == "admin"
    # The db node verifies the administrator.
    token = cluster.admin.create_token("shop", owner="ops", deployments="size")["secret"]
    table = pd.DataFrame({"x": range(40), "large": [x >= 20 for x in range(40)]})
    training = cluster.train(table, target="large", models=["logistic"], effort="fast").wait()
    expected = cluster.deployments.deploy("size", training).wait().predict(table[["x"]])

    shop = dml.Cluster(site.url, ca=site.ca, token=lambda: token)
    pd.testing.assert_frame_equal(shop.deployments.get("size").predict(table[["x"]]), expected)
    with pytest.raises(dml.Problem, match="out-of-scope"):
        shop.deployments.get("another")
    table.to_csv(site.directory / "rows.csv", index=False)
    assert (
        site.dml("--token", token, "deployment", "query", "size", site.directory / "rows.csv").returncode == 0
    )
    assert site.session(authorization=f"Bearer {token}").get(f"https://{site.db}/metrics").status_code == 401


def test_commands_run_only_for_the_named_owner(site):
    def start(user):
        steps = {"a": {"command": {"shell": 'touch "$1"', "args": [str(site.directory / user)]}}}
        run = {"source": json.dumps({"name": "touch", "steps": steps})}
        return site.call(site.provider.token(user), "POST", "/v1/runs", json=run).json()["id"]

    refused = start("operator")
    run = site.call(site.provider.token(), path=f"/v1/runs/{start('writer')}?wait=120s")
    assert run.json()["state"] == "succeeded" and (site.directory / "writer").exists()
    deadline = time.monotonic() + 120
    while "--exec-owners" not in site.call(site.provider.token("operator"), path=f"/v1/runs/{refused}").text:
        assert time.monotonic() < deadline
        time.sleep(0.1)
    assert not (site.directory / "operator").exists()


def test_an_outage_and_a_key_rotation(site, monkeypatch):
    session = session_token(site, "operator")
    own = site.call(session, "POST", "/v1/tokens", json={"label": "spare", "scope": "read"}).json()["secret"]
    site.provider.rotate_key()
    with monkeypatch.context() as outage:
        outage.setattr(site.provider, "is_down", True)
        assert site.call(site.provider.token()).json()["code"] == "provider-unavailable"
        assert site.call(session).ok
        browser = site.session(accept="text/html")
        assert browser.get(f"{site.url}/login-with-token").headers["www-authenticate"].startswith("Basic")
        assert browser.get(f"{site.url}/login-with-token", auth=("", own)).status_code == 200
    assert site.call(session_token(site, "writer")).ok
    assert site.call(session).status_code == 401


def test_the_manuals_settings_give_a_group_its_owner(site):
    page = (Path(__file__).parents[2] / "docs/reference/sso.md").read_text()
    settings = re.search(r"```toml\n(.*?)```", page, re.DOTALL)[1]
    settings = settings.replace("https://id.example.com/realms/main", site.provider.issuer)
    (site.directory / "manual.toml").write_text(settings)
    shutil.copy(site.directory / "client-secret", site.directory / "oidc-secret")
    with socket.create_server(("127.0.0.1", 0)) as probe:
        address = f"127.0.0.1:{probe.getsockname()[1]}"
    options = ["--listen", address, "--identity", "cluster.pem", "--oidc", "manual.toml", "--in-memory"]
    token = site.provider.token(aud="dml", groups=["payroll"])
    with subprocess.Popen([PROGRAM, "up", *options], cwd=site.directory, stdout=subprocess.PIPE) as server:
        try:
            server.stdout.readline()
            user = site.session(authorization=f"Bearer {token}").get(f"https://{address}/v1/whoami").json()
        finally:
            server.kill()
    assert (user["owner"], user["scope"]) == ("hr", "write")
