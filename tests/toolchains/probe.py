"""The probe in Python. The path selects what it does; probe.rs has the requests."""

from componentize_py_types import Err, Ok
from wit_world import exports
from wit_world.imports import monotonic_clock, outgoing_handler, types
from wit_world.imports.streams import StreamError_Closed
from wit_world.imports.types import Fields, IncomingBody, IncomingRequest, OutgoingBody, ResponseOutparam

MILLISECOND = 1_000_000

# Bodies that are neither finished nor dropped.
forgotten: list[object] = []


def sleep(milliseconds: int) -> None:
    monotonic_clock.subscribe_duration(milliseconds * MILLISECOND).block()


def fields(*pairs: tuple[str, str]) -> Fields:
    return Fields.from_list([(name, value.encode()) for name, value in pairs])


def begin(out: ResponseOutparam, status: int = 200, *headers: tuple[str, str]) -> OutgoingBody:
    response = types.OutgoingResponse(fields(*headers))
    response.set_status_code(status)
    body = response.body()
    ResponseOutparam.set(out, Ok(response))
    return body


def write(body: OutgoingBody, text: str) -> None:
    data = text.encode()
    with body.write() as stream:
        for start in range(0, len(data), 4096):
            stream.blocking_write_and_flush(data[start : start + 4096])


def finish(body: OutgoingBody, text: str, trailers: Fields | None = None) -> None:
    write(body, text)
    OutgoingBody.finish(body, trailers)


def read(body: IncomingBody) -> str:
    """The body, and its trailers or its error."""
    data = b""
    with body.stream() as stream:
        try:
            while True:
                data += stream.blocking_read(1 << 16)
        except Err as error:
            end = error.value
    text = f"{len(data)} bytes" if len(data) > 100 else data.decode()
    if not isinstance(end, StreamError_Closed):
        return f"{text} {types.http_error_code(end.value)}"
    future = IncomingBody.finish(body)
    future.subscribe().block()
    trailers = future.get().value.value
    return f"{text} {trailers.entries() if isinstance(trailers, Fields) else trailers}"


def fetch(order: IncomingRequest) -> str:
    """Sends the request that the headers of `order` describe."""
    wanted = {name: value.decode() for name, value in order.headers().entries()}
    request = types.OutgoingRequest(fields(("x-own", "1"), ("x-own", "2"), ("trailer", "x-sum")))
    request.set_scheme(types.Scheme_Https() if wanted.get("x-scheme") == "https" else types.Scheme_Http())
    request.set_authority(wanted["x-authority"])
    request.set_path_with_query(wanted["x-path"])
    options = types.RequestOptions()
    if "x-impatient" in wanted:
        options.set_first_byte_timeout(500 * MILLISECOND)
        options.set_between_bytes_timeout(500 * MILLISECOND)
    sending = wanted.get("x-send")
    if sending:
        request.set_method(types.Method_Other("REPORT"))
    body = request.body() if sending else None
    future = outgoing_handler.handle(request, options)
    if body and sending == "trap":
        write(body, "data")
        sleep(300)
        raise RuntimeError
    if body:
        finish(body, "data", fields(("x-sum", "7")) if sending == "trailers" else None)
    future.subscribe().block()
    result = future.get().value
    if isinstance(result, Err):
        return str(result.value)
    response = result.value
    return f"{response.status()} {response.headers().entries()} {read(response.consume())}"


class IncomingHandler(exports.IncomingHandler):
    def handle(self, request: IncomingRequest, out: ResponseOutparam) -> None:
        match path := request.path_with_query():
            case "/trap-early":
                raise RuntimeError
            case "/no-response":
                pass
            case "/error":
                ResponseOutparam.set(out, Err(types.ErrorCode_InternalError(None)))
            case "/no-content":
                finish(begin(out, 204), "")
            case "/headers":
                finish(begin(out, 418, ("set-cookie", "a=1"), ("set-cookie", "b=2")), "tea")
            case "/length":
                finish(begin(out, 200, ("content-length", "5")), "whole")
            case "/short":
                finish(begin(out, 200, ("content-length", "50")), "part")
            case "/big":
                finish(begin(out), "x" * (3 << 20))
            case "/trailers":
                finish(begin(out, 200, ("trailer", "x-sum")), "data", fields(("x-sum", "7")))
            case "/stream":
                body = begin(out)
                with body.write() as stream:
                    stream.blocking_write_and_flush(b"first ")
                    sleep(50)
                    stream.blocking_write_and_flush(b"second")
                OutgoingBody.finish(body, None)
            case "/trap-late" | "/dropped" | "/unfinished":
                body = begin(out)
                write(body, "first ")
                sleep(50)
                if path == "/trap-late":
                    raise RuntimeError
                if path == "/unfinished":
                    forgotten.append(body)
            case "/fetch":
                text = fetch(request)
                finish(begin(out), text)
            case "/fetch-afterwards":
                finish(begin(out), "later")
                sleep(300)
                fetch(request)
            case "/fetch-twice":
                fetch(request)
                sleep(300)
                fetch(request)
                finish(begin(out), "done")
            case _:
                head = f"{request.method()} {request.scheme()} {request.authority()} {path}"
                text = f"{head} {request.headers().entries()} {read(request.consume())}"
                finish(begin(out), text)
