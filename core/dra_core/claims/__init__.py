"""Claims on a node: their records, CDI files and parameters, and which exclude each other."""
