# dragoman: `make help` lists the targets.
SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help

PYTHON ?= python3
VENV ?= .venv
PY := $(VENV)/bin/python
export PYTHONSAFEPATH := 1
# Tests start our programs a thousand times, and each would compile all modules again.
unexport PYTHONDONTWRITEBYTECODE

.PHONY: help
help:  ## List the targets
	@grep -hE '^[a-z-]+:.*## ' $(MAKEFILE_LIST) | awk -F ':.*## ' '{printf "  make %-18s %s\n", $$1, $$2}'

# -- environment -----------------------------------------------------------------------------------
# Debian and Ubuntu package ensurepip apart from Python; without it `python3 -m venv` leaves an environment
# without pip, which is made anew.
# --no-deps: the file lists every package, and pip 23.2 takes one that is required with extras for unpinned.
$(VENV)/.installed: requirements/dev.txt pyproject.toml
	@echo "setting up $(VENV) from requirements/dev.txt"
	@$(PYTHON) -c 'import sys; sys.exit(sys.version_info < (3, 11) and "Python 3.11 or newer is needed")'
	@if ! $(PY) -m pip --version >/dev/null 2>&1; then \
	  $(PYTHON) -c 'from ensurepip import version' 2>/dev/null || { echo "$(PYTHON) lacks the module ensurepip;" \
	    "on Debian and Ubuntu install it with: apt install $(notdir $(PYTHON))-venv" >&2; exit 1; }; \
	  $(PYTHON) -m venv $(if $(wildcard $(VENV)/pyvenv.cfg),--clear) $(VENV); fi
	@$(PY) -m pip install --quiet --disable-pip-version-check --no-compile --no-deps --require-hashes -r requirements/dev.txt
	@$(PY) -m pip install --quiet --disable-pip-version-check --no-build-isolation --no-deps -e .
	@touch $@

# Also once its Python has gone or is another version, as after an upgrade of the system.
ifeq ($(shell $(PY) -c 'import pip; print(1)' 2>/dev/null),)
.PHONY: $(VENV)/.installed
endif

.PHONY: venv
venv: $(VENV)/.installed  ## Make the virtual environment with pinned, hashed packages

.PHONY: requirements
requirements: venv  ## Pin requirements/*.txt anew from pyproject.toml and requirements/*.in
	@$(PY) -m pip install --quiet --disable-pip-version-check uv
	@for out in dev image; do \
	  if [ $$out = dev ]; then sources="--extra all pyproject.toml requirements/dev.in"; \
	  else sources="--extra driver --extra operator pyproject.toml requirements/image.in -c requirements/dev.txt"; fi; \
	  $(VENV)/bin/uv pip compile -q --upgrade --universal --python-version 3.11 --generate-hashes \
	    --no-emit-index-url --no-header $$sources -o requirements/$$out.txt; done

# -- checks ----------------------------------------------------------------------------------------
.PHONY: lint
lint: venv  ## Lint and format check
	@$(VENV)/bin/ruff check --quiet . && $(VENV)/bin/ruff format --quiet --check .

.PHONY: types
types: venv  ## mypy, strict, on the source
	@$(VENV)/bin/mypy

.PHONY: layers
layers: venv  ## import-linter: who may import whom
	@$(VENV)/bin/lint-imports --no-logo 2>/dev/null || $(VENV)/bin/lint-imports

.PHONY: unit
unit: venv  ## Unit tests: no process, no network
	@$(PY) -m pytest -q tests/unit

.PHONY: check
check: lint types layers unit  ## Lint, types, layers, unit tests: under 2 minutes

PYTEST := $(PY) -m pytest --whole --no-loadscope-reorder

.PHONY: test
test: lint layers  ## All that needs Python alone, control planes are sandboxes: 6 minutes
	@$(MAKE) --no-print-directory -j 2 types test-sandbox

# WORKERS: how many tests run side by side. Many of them wait for other processes.
.PHONY: test-sandbox
test-sandbox: venv
	@$(PYTEST) -n $(or $(WORKERS),3) --cluster=sandbox tests

.PHONY: test-kubernetes
test-kubernetes: venv  ## Real control planes and a real node (root, Go; cold: builds Kubernetes)
	@PYTHONPATH=tests/cluster $(PY) -m testcluster build all
	@$(PYTEST) -n $(or $(WORKERS),2) --cluster=kubernetes tests

.PHONY: soak
soak: venv  ## Long runs: NAME=mutants|publish|verdicts|older|values|cel|operator|binding|crash|claims|sandbox|host|allocation|maintenance [PART=i/n], see docs/soak.md
	@case "$(NAME)" in \
	  mutants) rules=0; $(PY) tests/mutants/rules.py || rules=$$?; $(PY) tests/mutants/run.py --part $(or $(PART),1/1) $(if $(ONLY),--only "$(ONLY)") && exit $$rules ;; \
	  verdicts) DRAGOMAN_SOAK=2000 $(PY) -m pytest -q tests/contract/test_slice_verdicts.py tests/contract/test_claim_verdicts.py ;; \
	  older) DRAGOMAN_OLDER=1 DRAGOMAN_SOAK=1000 $(PY) -m pytest -q --timeout=3000 $(foreach kind,slice claim cel,tests/contract/test_$(kind)_verdicts.py) -k "not of_137" ;; \
	  publish) DRAGOMAN_SOAK=500 $(PY) -m pytest -q -s --timeout=3000 tests/contract/test_publisher_faults.py -k "random or killed" ;; \
	  sandbox) DRAGOMAN_SOAK=2000 $(PY) -m pytest -q -n 6 --timeout=3000 tests/contract/test_sandbox_answers.py ;; \
	  binding) DRAGOMAN_SOAK=2000 $(PY) -m pytest -q --timeout=3000 tests/unit/test_operator_attaching_machine.py ;; \
	  maintenance) DRAGOMAN_SOAK=2000 $(PY) -m pytest -q --timeout=3000 tests/unit/test_operator_maintenance_machine.py ;; \
	  allocation) DRAGOMAN_SOAK=10000 $(PY) -m pytest -q --timeout=3000 tests/contract/test_allocation_verdicts.py ;; \
	  values) DRAGOMAN_SOAK=20000 $(PY) -m pytest -q tests/contract/test_values.py ;; \
	  operator) DRAGOMAN_SOAK=1 $(PY) -m pytest -q -s --timeout=900 tests/contract/test_operator_faults.py ;; \
	  host) DRAGOMAN_SOAK=20 $(PY) -m pytest -q --cluster=kubernetes --timeout=3000 tests/e2e/test_host_devices.py -k reboots ;; \
	  crash) DRAGOMAN_SOAK=1 $(PY) -m pytest -q -s --timeout=3000 tests/contract/test_driver_crashes.py ;; \
	  claims) DRAGOMAN_SOAK=60 $(PY) -m pytest -q -s --timeout=3000 --cluster=sandbox tests/contract/test_claims_under_load.py; \
	    DRAGOMAN_SOAK=60 $(PY) -m pytest -q --show-capture=no --timeout=3000 --cluster=sandbox tests/contract/test_damaged_claim_files.py tests/unit/test_configuration.py ;; \
	  cel) DRAGOMAN_SOAK=10000 $(PY) -m pytest -q tests/contract/test_cel.py tests/contract/test_cel_verdicts.py ;; \
	  *) echo "make soak NAME=mutants|publish|verdicts|older|values|cel|operator|binding|crash|claims|sandbox|host|allocation|maintenance [PART=i/n]" >&2; exit 2 ;; esac

.PHONY: bench
bench: venv  ## Speed beside a reference: NAME=cel|publish|prepare|evict|scale|sandbox|commands, see docs/benchmarks.md
	@case "$(NAME)" in \
	  cel|publish|prepare|evict|scale|sandbox|commands) $(PY) benchmarks/$(NAME).py ;; \
	  *) echo "make bench NAME=cel|publish|prepare|evict|scale|sandbox|commands" >&2; exit 2 ;; esac

.PHONY: demo
demo: venv  ## A device fails, its pod moves to another (CLUSTER=real: on a real node, root, Go)
	@case "$(or $(CLUSTER),sandbox)" in \
	  sandbox) $(VENV)/bin/dra demo $(if $(KEEP),--keep) ;; \
	  real) PYTHONPATH=tests/cluster $(PY) -m testcluster.demo ;; \
	  *) echo "make demo [KEEP=1] [CLUSTER=sandbox|real]" >&2; exit 2 ;; esac

.PHONY: schema
schema: venv  ## Generate the schema of resource.k8s.io and docs/supported-fields.md from core/recorded
	@$(PY) core/generate_schema.py
	@PYTHONPATH=tests/support $(PY) -m dra_testing.supported_fields

.PHONY: format
format: venv  ## Format and fix what can be fixed
	@$(VENV)/bin/ruff check --quiet --fix-only . && $(VENV)/bin/ruff format --quiet .

.PHONY: protos
protos: venv  ## Generate protos/dra_protos anew
	@$(PY) protos/generate.py

.PHONY: clean
clean:  ## Remove what make made in this folder (the build cache outside stays)
	@rm -rf $(VENV) dist build .mypy_cache .ruff_cache .pytest_cache .import_linter_cache
	@find . -name __pycache__ -prune -exec rm -rf {} +

# -- container image -------------------------------------------------------------------------------
DRIVER_IMAGE := PYTHONPATH=tests/cluster $(PY) -m testcluster.driver_image

.PHONY: wheels image
wheels: venv  ## Collect wheels in dist/wheels for `docker build` (PYTHON_VERSION=3.13, ARCH=x86_64)
	@$(DRIVER_IMAGE) wheels $(if $(PYTHON_VERSION),--python $(PYTHON_VERSION)) $(if $(ARCH),--arch $(ARCH))

image: venv  ## Build the container image without Docker (root, buildah); prints its OCI archive
	@$(DRIVER_IMAGE) build

-include tests/cluster/cluster.mk manifests/kind/kind.mk
