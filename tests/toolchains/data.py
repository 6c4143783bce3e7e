"""A web service that uses its settings, keys and files, and responds with what it has found."""

from componentize_py_types import Ok
from wit_world import exports
from wit_world.imports import atomics
from wit_world.imports import wasi_config_store as config
from wit_world.imports import wasi_keyvalue_store as keyvalue
from wit_world.imports.types import Fields, IncomingRequest, OutgoingBody, OutgoingResponse, ResponseOutparam


class IncomingHandler(exports.IncomingHandler):
    def handle(self, request: IncomingRequest, out: ResponseOutparam) -> None:
        shop = keyvalue.open("shop")
        shop.set("binary", b"\xff\x00")
        shop.set("gone", b"")
        shop.delete("gone")
        with open("/tmp/scratch", "w+") as file:
            file.write("temporary")
            file.seek(0)
            scratch = file.read()
        found = [
            [config.get(key) for key in ("COLOR", "password", "missing")],
            [shop.get(key) for key in ("currency", "binary", "gone")],
            atomics.increment(shop, "visits", 2),
            shop.list_keys(None).keys,
            scratch,
        ]
        response = OutgoingResponse(Fields())
        body = response.body()
        ResponseOutparam.set(out, Ok(response))
        with body.write() as stream:
            stream.blocking_write_and_flush(str(found).encode())
        OutgoingBody.finish(body, None)
