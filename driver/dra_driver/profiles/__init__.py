"""The built-in drivers that ``--profile`` selects."""
