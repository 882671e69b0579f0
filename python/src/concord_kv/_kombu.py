"""Adds the scheme `concord` to kombu. That has no entry point for transports, but Celery loads those of serializers."""

from kombu.transport import TRANSPORT_ALIASES

TRANSPORT_ALIASES.setdefault("concord", "concord_kv.celery:Transport")

# The value of the entry point: no encoder, no decoder, and a content type that no message has.
NO_SERIALIZER = (None, None, "application/x-concord-transport")
