"""Prepares claims for the kubelet."""
