"""Encodes and decodes Apache Mesos messages as dicts, using the schema in `messages.txt` and the same validation as Apache's protobuf library."""

import os
import struct

WIRE = {"double": 1, "string": 2, "bytes": 2}


class Invalid(Exception):
    """Apache's protobuf library would reject this message."""


class Codec:
    """The schema of one Apache Mesos version. `newest` holds the highest value that it knows of some enums."""

    def __init__(self, newest=()):
        self.newest = dict(newest)
        self.fields, self.enums = {}, {}
        with open(os.path.join(os.path.dirname(os.path.abspath(__file__)), "messages.txt")) as lines:
            text = "".join(line for line in lines if not line.startswith("#"))
        for line in text.replace("\n    ", " ").splitlines():
            name, *parts = line.split()
            if name == "enum":
                name, *parts = parts
                self.enums[name] = {int(number): value for value, number in (part.split("=") for part in parts)}
                continue
            self.fields[name] = {}
            for part in parts:
                field, kind = part.split("=")
                number, kind = kind.split(":")
                self.fields[name][int(number)] = (field.rstrip("!*"), kind, field[-1])
        # An ID is a message with a single field, and is represented by that field's value.
        self.plain = {name for name, fields in self.fields.items() if [it[0] for it in fields.values()] == ["value"]}

    def decode(self, name, data):
        fields, message = self.fields[name], {}
        for number, wire, value in entries(data):
            field, kind, label = fields.get(number, (None, None, None))
            if field is None or wire != (0 if kind in self.enums else WIRE.get(kind, 2 if kind in self.fields else 0)):
                continue
            if kind in self.enums:
                # An enumeration's unknown value counts as a missing field.
                value = self.enums[kind].get(value) if value <= self.newest.get(kind, value) else None
                if value is None:
                    continue
            elif kind in self.fields:
                value = self.decode(kind, value)
            elif kind == "string":
                value = value.decode()
            elif kind == "double":
                value = struct.unpack("<d", value)[0]
            elif kind in ("int32", "int64"):
                value -= (value >> 63) << 64
            elif kind == "bool":
                value = bool(value)
            if label == "*":
                message.setdefault(field, []).append(value)
            else:
                message[field] = value
        missing = [field for field, _, label in fields.values() if label == "!" and field not in message]
        if missing:
            raise Invalid("%s lacks %s" % (name, ", ".join(missing)))
        return message["value"] if name in self.plain else message

    def encode(self, name, message):
        if name in self.plain:
            message = {"value": message}
        out, unused = b"", dict(message)
        for number, (field, kind, label) in self.fields[name].items():
            if label == "!" and unused.get(field) is None:
                raise ValueError("%s needs %s" % (name, field))
            value = unused.pop(field, None)
            for one in (value or []) if label == "*" else [] if value is None else [value]:
                out += self.entry(number, kind, one)
        if unused:
            raise ValueError("%s has no %s" % (name, ", ".join(unused)))
        return out

    def json(self, name, message):
        """Converts a message to the JSON of Apache's daemons, omitting `bytes` fields."""
        if name in self.plain:
            message = {"value": message}
        out = {}
        for field, kind, label in self.fields[name].values():
            if field in message and kind != "bytes":
                write = (lambda it, kind=kind: self.json(kind, it)) if kind in self.fields else (lambda it: it)
                out[field] = [write(it) for it in message[field]] if label == "*" else write(message[field])
        return out

    def entry(self, number, kind, value):
        if kind in self.enums:
            value = next(it for it, label in self.enums[kind].items() if label == value)
        elif kind in self.fields:
            value = self.encode(kind, value)
        elif kind == "string":
            value = value.encode()
        elif kind == "double":
            return varint(number << 3 | 1) + struct.pack("<d", value)
        if isinstance(value, bytes):
            return varint(number << 3 | 2) + varint(len(value)) + value
        return varint(number << 3) + varint(int(value) & (1 << 64) - 1)


def varint(value):
    out = bytearray()
    while value > 0x7F:
        out.append(value & 0x7F | 0x80)
        value >>= 7
    return bytes(out) + bytes([value])


def entries(data):
    """The fields of an encoded message: number, wire type, integer or bytes."""
    at = 0

    def integer():
        nonlocal at
        value = shift = 0
        while True:
            if at == len(data):
                raise Invalid("a number is cut off")
            byte = data[at]
            at += 1
            value |= (byte & 0x7F) << shift
            if byte < 0x80:
                return value
            shift += 7

    while at < len(data):
        key = integer()
        wire = key & 7
        if wire == 0:
            yield key >> 3, 0, integer()
            continue
        if wire not in (1, 2, 5):
            raise Invalid("wire type %d" % wire)
        size = {1: 8, 5: 4}.get(wire) or integer()
        at += size
        if at > len(data):
            raise Invalid("a field is cut off")
        yield key >> 3, wire, data[at - size : at]
