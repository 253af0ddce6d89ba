"""The parts of `grpc.aio` that Boreal uses, over the simulated network.

Each call has a connection of its own. Messages are serialized, and Boreal's interceptors run.
"""

import asyncio
from functools import partial
from types import SimpleNamespace

import grpc
from grpc import aio

_RECONNECT_S = 0.1
_UNAVAILABLE = grpc.StatusCode.UNAVAILABLE


class Channel:
    """`grpc.aio.insecure_channel`."""

    def __init__(self, address, options=()):
        self.address = address
        self.metadata = (("user-agent", dict(options)["grpc.primary_user_agent"]),)
        self.calls = {}
        self.state = grpc.ChannelConnectivity.IDLE

    def unary_unary(self, method, request_serializer, response_deserializer, **_):
        return partial(_Call, self, method, request_serializer, response_deserializer)

    unary_stream = stream_unary = stream_stream = unary_unary

    def get_state(self, **_):
        return self.state

    async def close(self, _grace=None):
        for call in list(self.calls):
            call.finish(grpc.StatusCode.CANCELLED, "the channel was closed")

    async def __aenter__(self):
        return self

    async def __aexit__(self, *_):
        await self.close()


class _Call:
    """A call of any of the four kinds. Await it for one response, or iterate over several."""

    def __init__(
        self, channel, method, serialize, parse, requests, *, timeout=None, wait_for_ready=False
    ):
        self._loop = asyncio.get_running_loop()
        self._channel, self._parse, self._waits = channel, parse, wait_for_ready
        self._cython_call = None  # boreal.rpc.request_streams wraps it
        sent = [requests] if hasattr(requests, "DESCRIPTOR") else requests
        self._request = method, channel.metadata, [serialize(each) for each in sent]
        self._received, self._status = asyncio.Queue(), None
        expire = partial(self.finish, grpc.StatusCode.DEADLINE_EXCEEDED, "Deadline Exceeded")
        self._deadline = self._loop.call_later(timeout, expire) if timeout else None
        channel.calls[self] = None
        self._loop.network.on_call(method.rpartition("/")[2])
        self._connect()

    def _connect(self):
        if self._status is None:
            self._end = self._loop.network.open(self._channel.address)
            self._end.on_message, self._end.on_close = self._receive, self._broken
            self._end.send(self._request)

    def _receive(self, message):
        self._channel.state = grpc.ChannelConnectivity.READY
        if isinstance(message, bytes):
            self._received.put_nowait(message)
        else:
            self.finish(*message)

    def _broken(self):
        self._channel.state = grpc.ChannelConnectivity.TRANSIENT_FAILURE
        if self._end.peer is not None:
            self.finish(_UNAVAILABLE, "Connection reset by peer")
        elif self._waits:
            self._loop.call_later(_RECONNECT_S, self._connect)
        else:
            self.finish(_UNAVAILABLE, "failed to connect to all addresses")

    def finish(self, code, details="", metadata=()):
        if self._status is None:
            self._status = code, details, metadata
            self._received.put_nowait(None)
            self._end.close()
            del self._channel.calls[self]
            if self._deadline:
                self._deadline.cancel()

    def cancel(self):
        self.finish(grpc.StatusCode.CANCELLED, "Cancelled")

    def __aiter__(self):
        return self

    async def __anext__(self):
        try:
            message = await self._received.get()
        except asyncio.CancelledError:
            self.cancel()
            raise
        if message is not None:
            return self._parse(message)
        code, details, metadata = self._status
        if code is grpc.StatusCode.OK:
            raise StopAsyncIteration
        raise aio.AioRpcError(code, aio.Metadata(), aio.Metadata(*metadata), details)

    async def _only_response(self):
        (response,) = [each async for each in self]
        return response

    def __await__(self):
        return self._only_response().__await__()


class _Aborted(aio.AbortError):
    pass


async def _abort(code, details="", trailing_metadata=()):
    raise _Aborted(code, details, trailing_metadata)


_CONTEXT = SimpleNamespace(abort=_abort)


class Server:
    """`grpc.aio.server`."""

    def __init__(self, interceptors=(), options=()):
        self._interceptors, self._generic, self._handlers = interceptors, [], {}
        self._addresses = []

    def add_generic_rpc_handlers(self, handlers):
        self._generic += handlers

    def add_registered_method_handlers(self, _service, _handlers):
        """The generated code adds each as a generic handler too."""

    def add_insecure_port(self, address):
        self._addresses.append(address)

    async def start(self):
        for address in self._addresses:
            asyncio.get_running_loop().network.listen(address, self._accept)

    async def stop(self, _grace):
        """A simulated server stops only as its process ends."""

    def _accept(self, end):
        def begin(request):
            task = asyncio.create_task(self._serve(end, *request))
            end.on_close = task.cancel

        end.on_message = begin

    async def _serve(self, end, method, metadata, bodies):
        if method not in self._handlers:
            details = SimpleNamespace(method=method, invocation_metadata=metadata)
            self._handlers[method] = await self._intercepted(self._interceptors, details)
        handler = self._handlers[method]
        requests = [handler.request_deserializer(body) for body in bodies]
        request = _stream(requests) if handler.request_streaming else requests[0]
        try:
            if handler.response_streaming:
                async for each in (handler.unary_stream or handler.stream_stream)(
                    request, _CONTEXT
                ):
                    end.send(handler.response_serializer(each))
                    await asyncio.sleep(0.001)  # the process does other work between two messages
            else:
                response = await (handler.unary_unary or handler.stream_unary)(request, _CONTEXT)
                end.send(handler.response_serializer(response))
            end.send((grpc.StatusCode.OK,))
        except _Aborted as status:
            end.send(status.args)

    async def _intercepted(self, interceptors, details):
        if not interceptors:
            return next(filter(None, (each.service(details) for each in self._generic)))
        rest = partial(self._intercepted, interceptors[1:])
        return await interceptors[0].intercept_service(rest, details)


async def _stream(items):
    for item in items:
        yield item
