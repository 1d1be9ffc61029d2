"""A cluster as a whole: its objects, who has which device, and what a pod waits for."""
