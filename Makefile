PY ?= $(shell command -v python$$(cat .python-version) || echo python3)
VENV ?= .venv
BIN := $(VENV)/bin
NAME ?=
RECORD ?= 1
WORKERS ?= 4
TIER ?= quick
PYTEST_FLAGS ?=
STEPS ?=
AGAIN ?=
SINCE ?= origin/main
VERSION ?=
KUBE_APISERVER ?=
PARALLEL = -n $(WORKERS) --dist loadgroup --no-loadscope-reorder
PYTEST_ARGUMENTS = -m pytest -q $(PARALLEL)
INSTALL_INPUTS = .python-version pyproject.toml requirements.lock package-lock.json
TEST_TOOLS = $(VENV)/.stamp $(if $(shell command -v npm),node_modules/.stamp)
# named after the optimization level, so that a quick build for tests is never benchmarked
NATIVE = build/native/.stamp$(SEXTANT_NATIVE_OPTIMIZATION)
# tests start hundreds of processes, each of which would compile its sources anew
unexport PYTHONDONTWRITEBYTECODE
# make would search its built-in rules for a way to make each source file
MAKEFLAGS += --no-builtin-rules
.DEFAULT_GOAL := help
.PHONY: help up down peers test test-long test-all coverage check native bench docs kubernetes site dist release-check

help:            ## this list
	@grep -E '^[a-z-]+: .*##' $(MAKEFILE_LIST) | sed -E 's/:[^#]*##/\t/'

up: $(VENV)/.run ## set up the environment and start the cluster in the background
	@$(BIN)/python -m compileall -q src
	$(BIN)/python scripts/package/run_compiled.py $(BIN)/sextant up --detach --install

down: $(VENV)/.run ## stop the cluster and all its containers
	$(BIN)/sextant down

peers: $(VENV)/.stamp ## install kubectl, helm, etcd, Prometheus and the other programs that tests run against
	scripts/install/install_peers.sh $(BIN)/python

test: $(TEST_TOOLS) ## the quick tests of every system; what this machine cannot run is skipped with a reason
	$(BIN)/python $(PYTEST_ARGUMENTS) --tier $(TIER) $(PYTEST_FLAGS)

test-long: $(TEST_TOOLS) $(VENV)/.site ## the long tests of what has changed since SINCE, by default origin/main
	$(BIN)/python -m tests.support.long_tests --since $(SINCE) -q $(PARALLEL) $(PYTEST_FLAGS)

test-all: $(TEST_TOOLS) $(VENV)/.site ## every test, with the long ones and virtual machines (hours)
	SEXTANT_LONG=1 $(BIN)/python $(PYTEST_ARGUMENTS) --tier all $(PYTEST_FLAGS)

coverage: export COVERAGE_FILE = $(CURDIR)/build/coverage/data/coverage
coverage: $(TEST_TOOLS) $(if $(filter all,$(TIER)),$(VENV)/.site) ## branch coverage of `make test` and its subprocesses, or of everything with TIER=all
	rm -rf build/coverage && mkdir -p -m 777 build/coverage/data
	$(BIN)/python -m coverage run $(PYTEST_ARGUMENTS) --tier $(TIER) --timeout 600 $(PYTEST_FLAGS); passed=$$?; \
	  $(BIN)/python -m coverage combine -q && $(BIN)/python -m coverage report -m >build/coverage/report.txt && \
	  sed -n '1p;$$p' build/coverage/report.txt | tr -s ' ' '\t' && exit $$passed

check: $(VENV)/.stamp node_modules/.stamp ## format, lint, types, layers, budgets, docs
	node_modules/.bin/biome ci . && node_modules/.bin/tsc
	$(BIN)/ruff format --check . && $(BIN)/ruff check . && $(BIN)/mypy && $(BIN)/lint-imports && $(BIN)/python -m pytest -q -m "not slow" $(PYTEST_FLAGS) tests/architecture tests/docs
	printf '%s\n' win32 darwin | xargs -P2 -I{} $(BIN)/mypy --config-file scripts/check/mypy-portable.toml --platform {} --cache-dir "$${MYPY_CACHE_DIR:-.mypy_cache}/{}"

native: $(NATIVE) ## the hot modules compiled, as in releases: PYTHONPATH=build/native uses them

bench: $(if $(NAME),$(NATIVE),$(VENV)/.stamp) $(if $(filter client% inference% all,$(NAME)),$(VENV)/.bench) ## measure the compiled form and record it: NAME=store or NAME=all; RECORD=0 only measures
	PYTHONPATH="$(CURDIR)/build/native" $(BIN)/python -m bench $(NAME) $(if $(filter 0,$(RECORD)),,--record)

docs: $(VENV)/.stamp ## regenerate the reference pages, the measured figures and the table of declared paths
	$(BIN)/python scripts/manual/generate_docs.py
	$(BIN)/python -m bench._pages
	$(BIN)/python scripts/generate/build_path_declarations.py

kubernetes: $(VENV)/.stamp ## follow Kubernetes VERSION: regenerate its data and list the decisions; needs go; KUBE_APISERVER=PATH saves a build
	$(BIN)/python scripts/generate/follow_kubernetes.py $(VERSION) $(addprefix --kube-apiserver=,$(KUBE_APISERVER))

site: $(VENV)/.site ## the manual as a web site, in build/site; search needs a web server
	$(BIN)/python -m mkdocs build

dist: $(VENV)/.dist ## the source archive, the pure wheel, a manylinux wheel and sextant-client's wheel, in dist; needs micromamba
	scripts/package/build_dist.sh $(BIN)/python

release-check: $(VENV)/.stamp ## all that a release must pass (hours); resumes where it stopped; STEPS=... selects, AGAIN=... repeats
	$(BIN)/python -m tests.support.release_check $(STEPS) $(addprefix --again=,$(AGAIN))

# the checkers of the pages' JavaScript, and axe-core; only developers need Node
node_modules/.stamp: package-lock.json
	npm ci --ignore-scripts --no-audit --no-fund
	touch $@

# what running needs, the examples included
$(VENV)/.run: $(INSTALL_INPUTS)
	@$(PY) scripts/install/install_environment.py $(VENV) examples
	@touch $@

# that, and the tools of development
$(VENV)/.stamp: $(INSTALL_INPUTS)
	@$(PY) scripts/install/install_environment.py $(VENV) dev
	@touch $@ $(VENV)/.run

$(VENV)/.bench $(VENV)/.dist $(VENV)/.site: $(VENV)/.%: $(VENV)/.stamp
	@$(PY) scripts/install/install_environment.py $(VENV) $*
	@touch $@

$(NATIVE): $(VENV)/.stamp hatch_build.py $(shell find src -type f ! -path '*/__pycache__/*')
	rm -rf build/wheel build/native
	SEXTANT_NATIVE=1 $(BIN)/python -m hatchling build -t wheel -d build/wheel
	$(BIN)/python -m zipfile -e build/wheel/*.whl build/native
	$(BIN)/python -m compileall -q build/native/sextant
	touch $@
