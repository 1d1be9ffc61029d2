# Test clusters; included by the Makefile, which sets PY (the Python of the venv).
#
#   NAME=main      name of the cluster           NODE=1        with a real node (root)
#   VERSION=1.34 to 1.38                         GATES=A=true,B=false, all or none
#   ALL=1          all clusters                  ARGS="get pods -A"

# Only make's command line sets it, because it removes the clusters of running tests, too.
ALL :=

TESTCLUSTER := PYTHONPATH=tests/cluster $(PY) -m testcluster

.PHONY: cluster-build cluster-up cluster-down cluster-status kubectl

cluster-build: venv ## build Kubernetes, etcd and containerd from Go modules (TARGET=all: every version; BACKGROUND=1)
	@$(TESTCLUSTER) build $(or $(TARGET),default) $(if $(BACKGROUND),--background)

cluster-up: venv ## start a cluster (NODE=1, VERSION=1.36.3, GATES=none, NAME=main)
	@$(TESTCLUSTER) up --name $(or $(NAME),main) $(if $(NODE),--node) $(if $(VERSION),--version $(VERSION)) $(if $(GATES),--gates $(GATES))

cluster-down: ## remove a cluster, also after a crash (NAME=main, ALL=1)
	@$(TESTCLUSTER) down $(if $(ALL),--all,--name $(or $(NAME),main))

cluster-status: ## show the components of all clusters; fails if any is not running
	@$(TESTCLUSTER) status

kubectl: ## run kubectl as administrator (ARGS="get pods -A", NAME=main)
	@$(TESTCLUSTER) kubectl --name $(or $(NAME),main) -- $(ARGS)
