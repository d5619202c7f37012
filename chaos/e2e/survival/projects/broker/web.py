"""POST publishes the number in the body as a durable message, and GET lists the numbers in the queue."""

from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pika

QUEUE = "records"
BROKER = pika.ConnectionParameters("rabbitmq", socket_timeout=5, stack_timeout=8)
PERSISTENT = pika.BasicProperties(delivery_mode=2)


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        number = self.rfile.read(int(self.headers["Content-Length"]))
        with pika.BlockingConnection(BROKER) as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            channel.queue_declare(QUEUE, durable=True)
            channel.basic_publish("", QUEUE, number, PERSISTENT, mandatory=True)
        self.reply(b"stored")

    def do_GET(self) -> None:
        # The messages are not acknowledged, and so return to the queue.
        with pika.BlockingConnection(BROKER) as connection:
            channel = connection.channel()
            count = channel.queue_declare(QUEUE, durable=True).method.message_count
            numbers = [channel.basic_get(QUEUE)[2] for _ in range(count)]
        self.reply(b"\n".join(numbers))

    def reply(self, body: bytes) -> None:
        self.send_response_only(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


ThreadingHTTPServer(("", 8080), Handler).serve_forever()
