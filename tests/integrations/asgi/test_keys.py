"""All spellings that a route takes for one value give one key, and so one shard."""

import re
from datetime import datetime
from ipaddress import IPv6Address
from uuid import UUID

import pytest
from fastapi import FastAPI
from starlette.routing import Host, Mount

from rapid.integrations.asgi.keys import path_key

ID = "123e4567-e89b-12d3-a456-426614174000"


def create_app(path, kind, *, is_old=False):
    async def read(id):
        pass

    read.__annotations__["id"] = kind
    app = FastAPI()
    app.get(path)(read)
    if is_old:  # before 1.0, Starlette's routes end in `$`, which matches before a final line break
        route = app.routes[-1]
        route.path_regex = re.compile(re.sub(r"(\$|\\[Zz])$", "$", route.path_regex.pattern))
    return app


def find_keys(template, routes, paths, **scope):
    key = path_key(template, lambda: routes)
    return {key({"type": "http", "method": "GET", "path": path, **scope}) for path in paths}


@pytest.mark.parametrize("is_old", [False, True])
@pytest.mark.parametrize(
    ("template", "route", "kind", "key", "spellings"),
    [
        ("/u/{id}", "/u/{id:int}", int, "42", ["042", "42\n"]),
        ("/u/{user}", "/u/{id:int}", int, "42", ["042", "42\n"]),
        ("/u/{id}", "/u/{id:float}", float, "42", ["42.0", "42.00\n"]),
        ("/u/{id}", "/u/{id}", int, "42", ["42\n", " 42", "+42", "4_2", "42.0"]),
        ("/u/{id:int}", "/u/{id}", int, "42", ["42\n", "+42", "42.0"]),
        ("/u/{id}", "/u/{id:uuid}", UUID, ID, [ID.upper(), ID.replace("-", ""), f"{ID}\n"]),
        ("/u/{id:uuid}", "/u/{id:uuid}", UUID, ID, [ID.upper(), f"{ID}\n"]),
        ("/u/{id}", "/u/{id}", IPv6Address, "::1", ["0:0::1", "::0001"]),
        ("/u/{id}", "/u/{id}", datetime, "2024-01-01T00:00:00+00:00", ["2024-01-01T01:00+01:00"]),
    ],
)
def test_each_spelling_that_the_route_accepts_has_one_key(template, route, kind, key, spellings, is_old):
    routes = create_app(route, kind, is_old=is_old).routes
    accepted = [path for one in (key, *spellings) if routes[-1].path_regex.match(path := f"/u/{one}")]
    assert len(accepted) > (len(spellings) if is_old else 1)
    assert find_keys(template, routes, accepted) == {key}


def test_the_rest_of_a_segment_is_not_part_of_the_key():
    routes = create_app("/u/{id:int}-{slug}", int).routes
    assert find_keys("/u/{id}", routes, ["/u/42-alice", "/u/042-bob"]) == {"42"}
    assert find_keys("/u/{page}", routes, ["/u/42-alice"]) == {"42-alice"}


def test_the_key_is_found_below_a_mount_a_host_and_a_root_path():
    app = create_app("/u/{id:int}", int, is_old=True)
    assert find_keys("/v1/u/{id}", [Mount("/v1", app)], ["/v1/u/042", "/v1/u/42"]) == {"42"}
    headers = [(b"host", b"api.example:8000")]
    assert find_keys("/u/{id}", [Host("api.example", app)], ["/u/042"], headers=headers) == {"42"}
    assert find_keys("/u/{id}", app.routes, ["/api/u/042", "/api//u/42", "/u/42"], root_path="/api/") == {
        "42"
    }


def test_a_key_of_text_stays_as_it_was_written():
    plain = ID.replace("-", "")
    assert find_keys("/u/{id:str}", create_app("/u/{id}", UUID).routes, [f"/u/{plain}"]) == {plain}
