# Source: chart/templates/claim.yaml
