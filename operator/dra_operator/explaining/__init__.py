"""Explains in Events why pods are pending."""
