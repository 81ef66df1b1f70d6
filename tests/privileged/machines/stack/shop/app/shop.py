"""Stores an order in PostgreSQL for each request, and counts it in Redis. It has no handler for SIGTERM."""

import json
import os
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import psycopg2
import redis

VERSION = os.environ["VERSION"]
database = psycopg2.connect(host="db", user="postgres", password=Path("/run/secrets/db_password").read_text())
database.autocommit = True
database.cursor().execute("SELECT pg_advisory_xact_lock(1); CREATE TABLE IF NOT EXISTS orders (id serial)")


class Shop(BaseHTTPRequestHandler):
    def do_GET(self):
        body = {"version": VERSION}
        if self.path != "/health":
            with database.cursor() as cursor, redis.Redis("cache") as cache:
                cursor.execute("INSERT INTO orders DEFAULT VALUES RETURNING id")
                body.update(order=cursor.fetchone()[0], visits=cache.incr("visits"))
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())

    def log_request(self, *_):
        pass


def crash():
    print("this version is broken", file=sys.stderr, flush=True)
    os._exit(1)


if VERSION == "broken":
    threading.Timer(1, crash).start()
ThreadingHTTPServer(("", 8000), Shop).serve_forever()
