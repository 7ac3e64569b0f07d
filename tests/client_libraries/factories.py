"""Creates confluent-kafka, kafka-python and aiokafka clients for a test, and closes them afterwards."""

import asyncio
import inspect
import threading
from contextlib import ExitStack, suppress

CALL_TIMEOUT_S = 90
RETRY_MS = 20

CONFLUENT = {"reconnect.backoff.ms": RETRY_MS, "reconnect.backoff.max.ms": 200, "retry.backoff.ms": RETRY_MS}
KAFKA_PYTHON = {"reconnect_backoff_ms": RETRY_MS, "reconnect_backoff_max_ms": 200, "retry_backoff_ms": RETRY_MS}


class Blocking:
    """An aiokafka client whose methods run in the loop's thread and return their results."""

    def __init__(self, client, run):
        self.client, self._run = client, run

    def __getattr__(self, name):
        member = getattr(self.client, name)
        if not callable(member):
            return member
        return lambda *arguments, **keywords: self._run(lambda: member(*arguments, **keywords))


class Clients:
    """Clients of the cluster at `bootstrap_servers`. Consumers of confluent-kafka join `group_id` by default."""

    def __init__(self, bootstrap_servers, group_id):
        self._servers, self._group_id = bootstrap_servers, group_id
        self._stack = ExitStack()
        self._loop = None

    def close(self):
        self._stack.close()

    def confluent_admin(self, conf=None):
        from confluent_kafka.admin import AdminClient

        return self._stack.enter_context(AdminClient(self._confluent(conf)))

    def confluent_producer(self, conf=None):
        from confluent_kafka import Producer

        return self._closing(Producer(self._confluent(conf)), _close_confluent_producer)

    def confluent_consumer(self, conf=None):
        from confluent_kafka import Consumer

        defaults = {"group.id": self._group_id, "auto.offset.reset": "earliest", "fetch.wait.max.ms": 100}
        return self._closing(Consumer(self._confluent(defaults | (conf or {}))), _close_confluent_consumer)

    def kafka_python_admin(self, **options):
        from kafka import KafkaAdminClient

        return self._kafka_python(KafkaAdminClient, (), options, lambda client: client.close())

    def kafka_python_producer(self, **options):
        from kafka import KafkaProducer

        return self._kafka_python(KafkaProducer, (), options, lambda client: client.close(timeout=1))

    def kafka_python_consumer(self, *topics, **options):
        from kafka import KafkaConsumer

        options = {"auto_offset_reset": "earliest", "fetch_max_wait_ms": 100} | options
        return self._kafka_python(KafkaConsumer, topics, options, lambda client: client.close(autocommit=False))

    def aiokafka_admin(self, **options):
        from aiokafka.admin import AIOKafkaAdminClient

        return self._aiokafka(AIOKafkaAdminClient, (), options, "close")

    def aiokafka_producer(self, **options):
        from aiokafka import AIOKafkaProducer

        return self._aiokafka(AIOKafkaProducer, (), options, "stop")

    def aiokafka_consumer(self, *topics, **options):
        from aiokafka import AIOKafkaConsumer

        options = {"auto_offset_reset": "earliest", "fetch_max_wait_ms": 100} | options
        return self._aiokafka(AIOKafkaConsumer, topics, options, "stop")

    def wait(self, awaitable):
        """Return the result of a future or coroutine of aiokafka."""
        return self._run(lambda: _awaited(awaitable))

    def _confluent(self, conf):
        return {"bootstrap.servers": self._servers, **CONFLUENT, **(conf or {})}

    def _closing(self, client, close):
        self._stack.callback(close, client)
        return client

    def _kafka_python(self, kind, arguments, options, close):
        known = {key: value for key, value in KAFKA_PYTHON.items() if key in kind.DEFAULT_CONFIG}
        return self._closing(kind(*arguments, **{"bootstrap_servers": self._servers, **known, **options}), close)

    def _aiokafka(self, kind, arguments, options, stop):
        options = {"bootstrap_servers": self._servers, "retry_backoff_ms": RETRY_MS, **options}
        client = Blocking(self._run(lambda: kind(*arguments, **options)), self._run)
        self._stack.callback(_stop_aiokafka, getattr(client, stop))
        client.start()
        return client

    def _run(self, call):
        """Call a function in the thread of the asyncio loop, and await its result if that is a coroutine."""

        async def result():
            value = call()
            return await value if inspect.iscoroutine(value) else value

        if self._loop is None:
            self._start_loop()
        return asyncio.run_coroutine_threadsafe(asyncio.wait_for(result(), CALL_TIMEOUT_S), self._loop).result()

    def _start_loop(self):
        self._loop, stopped = asyncio.new_event_loop(), asyncio.Event()

        def run():
            with asyncio.Runner(loop_factory=lambda: self._loop) as runner:
                runner.run(stopped.wait())

        thread = threading.Thread(target=run, name="aiokafka", daemon=True)
        thread.start()
        self._stack.callback(thread.join)
        self._stack.callback(self._loop.call_soon_threadsafe, stopped.set)


async def _awaited(awaitable):
    return await awaitable


def _stop_aiokafka(stop):
    from concurrent.futures import CancelledError

    with suppress(CancelledError):  # A consumer that stops during a retry lets the cancellation of its task escape.
        stop()


def _close_confluent_producer(producer):
    from confluent_kafka import KafkaException

    with suppress(RuntimeError, KafkaException):  # The case has closed it, or has seen its fatal error.
        producer.purge()
        producer.close()


def _close_confluent_consumer(consumer):
    with suppress(RuntimeError):  # The case has closed it.
        consumer.close()
