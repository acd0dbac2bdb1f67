"""The properties of MQTT 5.0, by name."""

from io import BytesIO
from typing import Any

from rawmqtt import number, text

# The format is the size of an integer, an encoding, "variable" or "pair".
PROPERTIES = {
    1: ("payload_format", 1),
    2: ("message_expiry", 4),
    3: ("content_type", "utf-8"),
    8: ("response_topic", "utf-8"),
    9: ("correlation_data", "latin-1"),
    11: ("subscription_id", "variable"),
    17: ("session_expiry", 4),
    18: ("assigned_id", "utf-8"),
    19: ("server_keep_alive", 2),
    24: ("will_delay", 4),
    31: ("reason_string", "utf-8"),
    33: ("receive_maximum", 2),
    34: ("topic_alias_maximum", 2),
    35: ("alias", 2),
    36: ("maximum_qos", 1),
    37: ("retain_available", 1),
    38: ("user_property", "pair"),
    39: ("maximum_packet_size", 4),
}


def pack(values: dict[str, Any]) -> bytes:
    """Packs those of the values that are properties."""
    packed = b""
    for code, (name, form) in PROPERTIES.items():
        if (value := values.get(name)) is None:
            continue
        if form == "pair":
            parts = [text(key) + text(each) for key, each in value]
        elif form == "variable":
            parts = [number(value)]
        else:
            parts = [value.to_bytes(form) if isinstance(form, int) else text(value.encode(form))]
        packed += b"".join(bytes([code]) + part for part in parts)
    return number(len(packed)) + packed


class Reader(BytesIO):
    def value(self, form: int | str) -> Any:
        if form == "pair":
            return [self.value("utf-8"), self.value("utf-8")]
        if form == "variable":
            digit = self.value(1)
            return digit if digit < 128 else digit - 128 + 128 * self.value(form)
        if isinstance(form, int):
            return int.from_bytes(self.read(form))
        return self.read(self.value(2)).decode(form)

    def properties(self) -> dict[str, Any]:
        found, end = {}, self.value("variable") + self.tell()
        while self.tell() < end:
            name, form = PROPERTIES[self.value(1)]
            value = self.value(form)
            found[name] = [*found.get(name, []), value] if form in ("pair", "variable") else value
        return found
