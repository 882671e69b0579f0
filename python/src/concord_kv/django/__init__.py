"""Adapters for Django."""
