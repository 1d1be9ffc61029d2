"""The gRPC services that the kubelet calls, and their sockets."""
