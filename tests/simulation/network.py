"""A simulated network with TCP's guarantees: a connection keeps its order, or it breaks.

A lost packet is a delay, a partition holds messages back, and different connections overtake each
other. A machine without power answers nothing; one whose process has ended resets connections.
"""

import asyncio
import socket
from collections import deque
from types import SimpleNamespace

_RETRANSMIT_S = 0.2
_GIVE_UP_S = 5.0
"""How long a message may go unacknowledged before the connection breaks (TCP_USER_TIMEOUT)."""
_SYN, _ACK, _FIN, _RESET = (object() for _ in range(4))


class End:
    """One end of a connection. Its owner sets `on_message` and `on_close`."""

    def __init__(self, network, process, machine):
        self._network, self.process, self._machine = network, process, machine
        self.peer = None
        self.on_message = self.on_close = lambda *_: None
        self.is_closed = False
        self._unacknowledged = deque()
        """The messages on their way, each with the time at which it was sent."""

    def send(self, message):
        if self.process.is_alive and not self.is_closed:
            self._put(message)

    def close(self, *, reset=False):
        """Close this end. The peer gets the messages that were sent before, unless `reset`."""
        if not self.is_closed:
            self.is_closed = True
            self._network.ends.pop(self, None)
            self._put(_RESET if reset else _FIN)

    def lose_power(self):
        self.is_closed = True
        self._network.ends.pop(self, None)
        self._unacknowledged.clear()

    def fail(self):
        """End the connection here, as after a reset or a timeout."""
        if not self.is_closed:
            self.lose_power()
            loop = self._network.loop
            loop.call_in(self.process, loop.now, lambda: self.on_close())  # noqa: PLW0108 - it changes

    def _put(self, message):
        self._unacknowledged.append((self._network.loop.now, message))
        if len(self._unacknowledged) == 1:
            self._network.later(self.process.machine, self._machine, self._transmit)

    @property
    def _delay_s(self):
        return self._network.delay_s if self.process.machine != self._machine else 0

    def _transmit(self):
        network, queue = self._network, self._unacknowledged
        if not queue:
            return
        if not network.passes(self.process.machine, self._machine):
            if network.loop.now - queue[0][0] < _GIVE_UP_S:
                network.loop.call_in(
                    network.process, network.loop.now + _RETRANSMIT_S, self._transmit
                )
                return
            queue.clear()
            self.fail()
            if self.peer:
                self.peer.fail()
            return
        while queue:
            if (due_at := queue[0][0] + self._delay_s) > network.loop.now:
                network.loop.call_in(network.process, due_at, self._transmit)
                return
            self._arrive(queue.popleft()[1])
            if queue and network.is_slow(self.process.machine, self._machine):
                network.later(self.process.machine, self._machine, self._transmit)
                return

    def _arrive(self, message):
        network, peer = self._network, self.peer
        if isinstance(message, tuple) and message[0] is _SYN:
            network.accept(self, message[1])
        elif peer is None or peer.is_closed:
            if message is not _FIN and message is not _RESET:
                network.later(self._machine, self.process.machine, self.fail)
        elif message is _FIN or message is _RESET:
            peer.fail()
        else:
            network.loop.call_in(peer.process, network.loop.now, peer.receive, message)

    def receive(self, message):
        self.on_message(message)


class Network:
    """The machines' links and listeners. Faults change `blocked`, `unpowered` and `slow`."""

    def __init__(self, loop, delay_s):
        self.loop, self.process, self.delay_s = loop, loop.process, delay_s
        self.blocked = []
        """The pairs of sets of machines such that nothing passes from the first to the second."""
        self.unpowered = set()
        self.slow = []
        """The machines whose links delay and lose packets, and carry one message at a time."""
        self.ends = {}
        self.on_call = lambda _method: None
        """A function that is told of each gRPC call, before that is sent."""
        self._listeners = {}

    def passes(self, source, target):
        if target in self.unpowered:
            return False
        if any(source in first and target in second for first, second in self.blocked):
            return False
        return not self.is_slow(source, target) or self.loop.random.random() > 0.1

    def is_slow(self, source, target):
        return source != target and (source in self.slow or target in self.slow)

    def later(self, source, target, callback):
        """Call `callback` after the delay of one packet."""
        mean_s = 0.08 if self.is_slow(source, target) else 0.001
        delay_s = self.loop.random.expovariate(1 / mean_s)
        self.loop.call_in(self.process, self.loop.now + delay_s, callback)

    def listen(self, address, on_accept):
        self._listeners[address] = self.loop.process, on_accept

    def accept(self, client, address):
        process, on_accept = self._listeners.get(address, (None, None))
        if process is None or not process.is_alive:
            self.later(_machine_of(address, client), client.process.machine, client.fail)
            return
        server = self._new_end(process, client.process.machine)
        server.peer, client.peer = client, server
        self.loop.call_in(process, self.loop.now, on_accept, server)

    def open(self, address):
        """Begin a connection. What is sent on it follows the handshake, as gRPC's calls do."""
        end = self._new_end(self.loop.process, "")
        end._machine = _machine_of(address, end)
        end.send((_SYN, address))
        return end

    def _new_end(self, process, machine):
        end = End(self, process, machine)
        self.ends[end] = None
        return end

    def ends_of(self, machine):
        return [end for end in self.ends if end.process.machine == machine]

    # --- asyncio's streams -----------------------------------------------------------------------

    def create_server(self, protocol_factory, address):
        def on_accept(end):
            end.send(_ACK)
            _Transport(self.loop, end, protocol_factory())

        self.listen(address, on_accept)
        name = SimpleNamespace(getsockname=lambda: ("", int(address.rpartition(":")[2])))
        return SimpleNamespace(
            sockets=[name],
            close=lambda: self._listeners.pop(address, None),
            wait_closed=lambda: asyncio.sleep(0),
        )

    async def create_connection(self, protocol_factory, address):
        end, answered = self.open(address), asyncio.Event()
        end.on_message, end.on_close = lambda _: answered.set(), answered.set
        try:
            await answered.wait()
        except asyncio.CancelledError:
            end.close(reset=True)
            raise
        if end.is_closed:
            raise ConnectionRefusedError(address)
        protocol = protocol_factory()
        return _Transport(self.loop, end, protocol), protocol


def _machine_of(address, client):
    return client.process.machine if address.startswith("unix") else address.rpartition(":")[0]


class _Transport(asyncio.Transport):
    def __init__(self, loop, end, protocol):
        super().__init__({"socket": SimpleNamespace(family=socket.AF_INET, setsockopt=_ignore)})
        self._loop, self._end, self._protocol = loop, end, protocol
        self._is_lost = False
        end.on_message, end.on_close = self._receive, self._lose
        protocol.connection_made(self)

    def write(self, data):
        # A frame may arrive in pieces.
        cut = self._loop.random.randrange(len(data) + 1) if self._loop.random.random() < 0.1 else 0
        for piece in filter(None, (data[:cut], data[cut:])):
            self._end.send(bytes(piece))

    def _receive(self, data):
        if not self._is_lost:
            self._protocol.data_received(data)

    def _lose(self):
        if not self._is_lost:
            self._is_lost = True
            self._loop.call_soon(self._protocol.connection_lost, None)

    def close(self):
        self._end.close()
        self._lose()

    abort = close

    def is_closing(self):
        return self._is_lost

    def set_write_buffer_limits(self, high=None, low=None):
        """The simulated buffers have no limit."""


def _ignore(*_):
    pass
