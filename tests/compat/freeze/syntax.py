"""Prints the types, bounds and generics of rustdoc's JSON as Rust."""

from __future__ import annotations

from dataclasses import dataclass

from rustdoc import Api, Crate, Json

PRELUDE = set(
    "AsRef Box Clone Copy Default Eq Fn FnMut FnOnce From Future Into IntoIterator Iterator Option Ord "
    "PartialEq PartialOrd Send Sized String Sync Unpin Vec".split()
)
# Rustdoc gives the module that defines a third-party item, which is often private. By default, the item is
# taken from the root of its crate, or from a top-level module of std. These prefixes are the exceptions.
PUBLIC_MODULES = {
    "axum_core::body": "axum::body",
    "axum_core::extract": "axum::extract",
    "axum_core::response": "axum::response",
    "core::sync::atomic": "std::sync::atomic",
    "futures_core": "futures_util::stream",
    "futures_core::future": "futures_util::future",
    "http": "hyper::http",
    "http::header": "hyper::header",
    "hyper_util::client::legacy::connect": "hyper_util::client::legacy::connect",
    "linfa::dataset": "linfa::dataset",
    "linfa::traits": "linfa::traits",
    "object_store::aws": "object_store::aws",
    "object_store::path": "object_store::path",
    "rustls": "tokio_rustls::rustls",
    "rustls::rand": "tokio_rustls::rustls::crypto",
    "rustls::webpki": "tokio_rustls::rustls::client",
    "rustls_pki_types": "tokio_rustls::rustls::pki_types",
    "rustls_pki_types::pem": "tokio_rustls::rustls::pki_types::pem",
    "serde_core::de": "serde::de",
    "serde_core::ser": "serde",
    "serde_json::raw": "serde_json::value",
    "tokio::net": "tokio::net",
    "tokio::sync::mpsc": "tokio::sync::mpsc",
    "tracing_core": "tracing",
    "tracing_core::field": "tracing::field",
}


class Unnameable(Exception):
    """A type or trait of DML has no public path."""


@dataclass(frozen=True)
class Printer:
    api: Api
    crate: Crate
    self_type: str = "Self"
    elided_lifetime: str = "'_"

    def type(self, type: Json) -> str:
        [(kind, inner)] = type.items()
        match kind:
            case "resolved_path":
                return self.path(inner)
            case "generic":
                return self.self_type if inner == "Self" else inner
            case "primitive":
                return "!" if inner == "never" else inner
            case "tuple":
                return f"({self.types(inner)}{',' * (len(inner) == 1)})"
            case "slice":
                return f"[{self.type(inner)}]"
            case "array":
                return f"[{self.type(inner['type'])}; {inner['len']}]"
            case "borrowed_ref":
                lifetime = f"{self.lifetime(inner['lifetime'])} ".removeprefix("'_ ")
                target = self.type(inner["type"])
                target = f"({target})" if " + " in target else target
                return f"&{lifetime}{'mut ' * inner['is_mutable']}{target}"
            case "impl_trait":
                return f"impl {self.bounds(inner)}"
            case "dyn_trait":
                lifetimes = [self.lifetime(inner["lifetime"])] if inner["lifetime"] else []
                return "dyn " + " + ".join([*map(self.trait, inner["traits"]), *lifetimes])
            case "function_pointer":
                return "fn" + self.callable(
                    [type for _, type in inner["sig"]["inputs"]], inner["sig"]["output"]
                )
            case "qualified_path" if inner["trait"]["path"]:
                return f"<{self.type(inner['self_type'])} as {self.path(inner['trait'])}>::{inner['name']}"
            case "qualified_path":
                return f"{self.type(inner['self_type'])}::{inner['name']}"
        raise NotImplementedError(type)

    def types(self, types: list[Json]) -> str:
        return ", ".join(map(self.type, types))

    def lifetime(self, name: str | None) -> str:
        return name if name and name != "'_" else self.elided_lifetime

    def callable(self, inputs: list[Json], output: Json | None) -> str:
        # A function type has elided lifetimes of its own.
        inner = Printer(self.api, self.crate, self.self_type)
        return f"({inner.types(inputs)})" + (f" -> {inner.type(output)}" if output else "")

    def name(self, id: int) -> str:
        key = self.crate.key(id)
        if key in self.api.preferred:
            return self.api.preferred[key].path
        _, *modules, name = key
        if modules[0].partition("_")[0] == "dml":
            raise Unnameable("::".join(key[1:]))
        for length in range(len(modules), 0, -1):
            if module := PUBLIC_MODULES.get("::".join(modules[:length])):
                return f"{module}::{name}"
        if modules[0] in ("core", "alloc", "std"):
            return name if name in PRELUDE or modules[1] == "result" else f"std::{modules[1]}::{name}"
        return f"{modules[0]}::{name}"

    def path(self, path: Json, *constraints: str) -> str:
        name = self.name(path["id"])
        arguments = path["args"] or {"angle_bracketed": {"args": [], "constraints": []}}
        if function := arguments.get("parenthesized"):
            return name + self.callable(function["inputs"], function["output"])
        listed = [self.argument(argument) for argument in arguments["angle_bracketed"]["args"]]
        for constraint in arguments["angle_bracketed"]["constraints"]:
            if bounds := constraint["binding"].get("constraint"):
                listed.append(f"{constraint['name']}: {self.bounds(bounds)}")
            else:
                listed.append(f"{constraint['name']} = {self.argument(constraint['binding']['equality'])}")
        return name + angled([*listed, *constraints])

    def argument(self, argument: Json) -> str:
        if "lifetime" in argument:
            return self.lifetime(argument["lifetime"])
        return argument["const"]["expr"] if "const" in argument else self.type(argument["type"])

    def trait(self, bound: Json) -> str:
        return binder(bound) + "?" * (bound.get("modifier") == "maybe") + self.path(bound["trait"])

    def bounds(self, bounds: list[Json]) -> str:
        traits = [self.trait(bound["trait_bound"]) for bound in bounds if "trait_bound" in bound]
        lifetimes = [self.lifetime(bound["outlives"]) for bound in bounds if "outlives" in bound]
        return " + ".join(traits + lifetimes)

    def generics(self, generics: Json) -> Generics:
        parameters = []
        predicates = []
        for parameter in generics["params"]:
            name = parameter["name"]
            [(kind, inner)] = parameter["kind"].items()
            if inner.get("is_synthetic"):
                continue
            parameters.append(f"const {name}: {self.type(inner['type'])}" if kind == "const" else name)
            if bounds := self.bounds(inner.get("bounds", [])) or " + ".join(inner.get("outlives", [])):
                predicates.append(f"{name}: {bounds}")
        for predicate in generics["where_predicates"]:
            if inner := predicate.get("lifetime_predicate"):
                predicates.append(f"{inner['lifetime']}: {' + '.join(inner['outlives'])}")
            else:
                inner = predicate["bound_predicate"]
                predicates.append(
                    f"{binder(inner)}{self.type(inner['type'])}: {self.bounds(inner['bounds'])}"
                )
        return Generics(parameters, predicates)


@dataclass(frozen=True)
class Generics:
    parameters: list[str]
    predicates: list[str]

    def __add__(self, other: Generics) -> Generics:
        parameters = sorted(self.parameters + other.parameters, key=lambda name: not name.startswith("'"))
        return Generics(parameters, self.predicates + other.predicates)

    @property
    def declaration(self) -> str:
        return angled(self.parameters)

    @property
    def names(self) -> list[str]:
        return [parameter.removeprefix("const ").partition(":")[0] for parameter in self.parameters]

    @property
    def where(self) -> str:
        return f" where {', '.join(self.predicates)}" if self.predicates else ""


def angled(items: list[str]) -> str:
    return f"<{', '.join(items)}>" if items else ""


def binder(bound: Json) -> str:
    names = [parameter["name"] for parameter in bound["generic_params"]]
    return f"for{angled(names)} " if names else ""
