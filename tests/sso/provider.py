"""An OpenID Connect provider in a thread: Django OAuth Toolkit, which enforces PKCE and the client secret."""

import json
import socketserver
import threading
import time
from wsgiref.simple_server import WSGIServer, make_server

import requests
from django.conf import settings
from django.core.management import call_command
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse, JsonResponse
from django.urls import include, path
from jwcrypto import jwk, jwt

CLIENT_SECRET = "a secret: with+symbols&"
GROUPS = {
    "writer": ["payroll"],
    "analyst": ["reports", "payroll"],
    "operator": ["platform"],
    "guest": ["visitors"],
    "joiner": ["payroll", *(f"group-{n:030}" for n in range(150))],
}

urlpatterns = []


def user_from_cookie(get_response):
    """Stands in for the provider's password form."""
    from django.contrib.auth.models import AnonymousUser, User

    def middleware(request):
        request.user = User.objects.filter(username=request.COOKIES.get("user")).first() or AnonymousUser()
        return get_response(request)

    return middleware


class Server(socketserver.ThreadingMixIn, WSGIServer):
    daemon_threads = True


class Provider:
    def __init__(self, directory, redirect_uri):
        self.is_down = False
        self.extra_keys = []
        server = make_server("127.0.0.1", 0, self.respond, Server)
        # To a browser, this is another site than the cluster's 127.0.0.1.
        self.issuer = f"http://localhost:{server.server_port}/o"
        settings.configure(
            SECRET_KEY="test",
            ALLOWED_HOSTS=["localhost"],
            ROOT_URLCONF=__name__,
            INSTALLED_APPS=["django.contrib.auth", "django.contrib.contenttypes", "oauth2_provider"],
            MIGRATION_MODULES={"auth": None, "contenttypes": None, "oauth2_provider": None},
            MIDDLEWARE=[f"{__name__}.user_from_cookie"],
            DATABASES={
                "default": {"ENGINE": "django.db.backends.sqlite3", "NAME": directory / "provider.db"}
            },
            OAUTH2_PROVIDER={
                "OIDC_ENABLED": True,
                "SCOPES": dict.fromkeys(["openid", "profile", "email"], ""),
            },
        )
        self.application = get_wsgi_application()
        call_command("migrate", run_syncdb=True, verbosity=0)
        self.rotate_key()
        self.register(redirect_uri)
        threading.Thread(target=server.serve_forever, daemon=True).start()

    def register(self, redirect_uri):
        from django.contrib.auth.models import User
        from django.utils import timezone
        from oauth2_provider.models import Application
        from oauth2_provider.oauth2_validators import OAuth2Validator
        from oauth2_provider.settings import oauth2_settings

        class Validator(OAuth2Validator):
            oidc_claim_scope = None

            def get_additional_claims(self, request):
                name = request.user.username
                return {"preferred_username": name, "realm": {"groups": GROUPS[name]}}

        oauth2_settings.OAUTH2_VALIDATOR_CLASS = Validator
        for name in GROUPS:
            User.objects.create(username=name, last_login=timezone.now())
        Application.objects.create(
            client_id="dml",
            client_secret=CLIENT_SECRET,
            hash_client_secret=False,
            client_type="confidential",
            authorization_grant_type="authorization-code",
            redirect_uris=redirect_uri,
            algorithm="RS256",
            skip_authorization=True,
        )
        urlpatterns.append(path("", lambda _: HttpResponse("provider")))
        urlpatterns.append(path("o/.well-known/jwks.json", self.key_set))
        urlpatterns.append(path("o/", include("oauth2_provider.urls")))

    def key_set(self, request):
        """Adds keys of the types that the toolkit does not use."""
        from oauth2_provider.views import JwksInfoView

        keys = json.loads(JwksInfoView.as_view()(request).content)["keys"]
        extra = [{**key.export_public(as_dict=True), "kid": key.thumbprint()} for key in self.extra_keys]
        return JsonResponse({"keys": keys + extra})

    def respond(self, environment, start_response):
        if self.is_down:
            start_response("502 Bad Gateway", [])
            return [b""]
        return self.application(environment, start_response)

    def rotate_key(self):
        from oauth2_provider.settings import oauth2_settings

        self.key = jwk.JWK.generate(kty="RSA", size=2048)
        oauth2_settings.OIDC_RSA_PRIVATE_KEY = self.key.export_to_pem(True, None).decode()

    def authorize(self, url, user):
        """Signs in at `url`, and returns the address to which the provider sends the browser."""
        assert url.startswith(self.issuer)
        return requests.get(url, cookies={"user": user}, allow_redirects=False).headers["location"]

    def token(self, user="writer", key=None, algorithm="RS256", **changes):
        """Signs a token such as a service would get. A claim that is None is left out."""
        key = key or self.key
        claims = {"iss": self.issuer, "aud": "dml", "sub": user, "exp": int(time.time()) + 3600}
        claims |= {"realm": {"groups": GROUPS[user]}, **changes}
        claims = {name: value for name, value in claims.items() if value is not None}
        token = jwt.JWT(header={"alg": algorithm, "kid": key.thumbprint()}, claims=claims)
        token.make_signed_token(key)
        return token.serialize()
