"""The functions that expressions can call, one module for each library of Kubernetes or cel-go."""
