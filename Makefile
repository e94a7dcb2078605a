# `make launch` runs a node; `make test` runs the checks and tests. `make` alone lists the targets.
PYTHON := python3.15
VENV := .venv
PY := $(VENV)/bin/python
PIP := $(PY) -m pip install --quiet --disable-pip-version-check
STATE := $(CURDIR)/.state
IPRANGE := 10.32.0.0/12
FUZZ_SECONDS := 600
FUZZ_PYTHON := python3.14
ARCH :=
CONSTRAINTS := .ci/constraints.txt
UPGRADE :=
# Without bytecode, each process of the tests takes several times as long to start.
unexport PYTHONDONTWRITEBYTECODE

.DEFAULT_GOAL := help
.PHONY: help install env launch check test test-long lint types docs coverage bench campaign mutants explore fuzz soak report clean
.PHONY: collect wheels deb image ansible release constraints

help:            ## list the targets
	@grep -E '^[a-z-]+: .*##' $(MAKEFILE_LIST) | sed -E 's/:.*## /\t/' | sort

$(VENV)/bin/pip:
	@echo "creating a virtual environment in $(VENV)"
	@$(PYTHON) -m venv $(VENV)

# The install is editable, but it also compiles the CNI program, hence the C files.
INSTALLED_FROM := pyproject.toml ringipam/version.py hatch_build.py $(wildcard ringipam/runtimes/cni/program/*.c)

# What a node needs, within the ranges that users get.
$(VENV)/.installed: $(INSTALLED_FROM) | $(VENV)/bin/pip
	@echo "installing ringipam and its dependencies (once, less than a minute)"
	@$(PIP) --editable .
	@touch $@

# Tools have fixed versions, so that a new release of a linter breaks nothing. uv installs them in a tenth of pip's time.
$(VENV)/.installed-dev: $(INSTALLED_FROM) $(CONSTRAINTS) | $(VENV)/bin/pip
	@echo "installing what the tests and checks need (once, less than a minute)"
	@$(PIP) -c $(CONSTRAINTS) uv
	@$(PY) -m uv pip install --quiet -c $(CONSTRAINTS) --editable '.[dev]'
	@touch $@ $(VENV)/.installed $(VENV)/.installed-packages

$(VENV)/.installed-packages: $(INSTALLED_FROM) $(CONSTRAINTS) | $(VENV)/bin/pip
	@echo "installing what builds packages (once)"
	@$(PIP) -c $(CONSTRAINTS) --editable '.[packages]'
	@touch $@ $(VENV)/.installed

install: $(VENV)/.installed   ## install ringipam into .venv/

env: $(VENV)/.installed-dev   ## install what tests, checks and benchmarks need, too

launch: install  ## run a node; its state is in .state/
	@mkdir -p $(STATE)
	@echo "in another shell:  export RINGIPAM_SOCKET=$(STATE)/ringipam.sock  &&  $(VENV)/bin/ringipam allocate c1"
	@$(VENV)/bin/ringipam launch --iprange $(IPRANGE) --data-dir $(STATE)/data --socket $(STATE)/ringipam.sock

wheels: $(VENV)/.installed-packages  ## build the wheels for x86-64 and arm64 into dist/
	@$(PY) -m packages wheels

deb: $(VENV)/.installed-packages     ## build the Debian package into dist/; ARCH=arm64 for another architecture
	@$(PY) -m packages deb $(ARCH:%=--arch %)

image: $(VENV)/.installed-packages   ## build the container image into dist/; needs root, but no container engine
	@$(PY) -m packages image

ansible: $(VENV)/.installed-packages ## build the Ansible collection into dist/
	@$(PY) -m packages ansible

release: $(VENV)/.installed-packages ## build all files of a release into dist/, with SHA256SUMS; needs root
	@$(PY) -m packages release

# It installs uv without the constraints, as they may contradict pyproject.toml until they are written.
constraints: | $(VENV)/bin/pip       ## write .ci/constraints.txt from pyproject.toml; UPGRADE=yes takes the newest versions
	@$(PIP) uv
	$(PY) -m uv pip compile --universal --no-header --no-annotate --quiet --all-extras \
		$(if $(UPGRADE),--upgrade) --output-file $(CONSTRAINTS) pyproject.toml

# Many tests wait for daemons, and the long tests wait most.
WORKERS_A_CORE := 2
test-long: WORKERS_A_CORE := 3
PYTEST = $(PY) -m pytest --numprocesses $$(($$(nproc) * $(WORKERS_A_CORE))) \
	--dist loadfile --no-loadscope-reorder --costs=build/costs.json
SELECT := not long or sample
BEFORE_TESTS := lint collect

test: env        ## run the checks and the tests, apart from those that are marked `long`
	@$(MAKE) --no-print-directory --jobs 2 --output-sync $(BEFORE_TESTS)
	$(PYTEST) -m '$(SELECT)'

# Compiles the tests once, beside the checks. Otherwise each worker would.
collect: env
	@mkdir -p build
	@$(PY) -m pytest --collect-only -qq -m '$(SELECT)' >build/collected.log || { tail -n 40 build/collected.log; exit 1; }

test-long: env   ## run the long tests, and with all seeds and kills those that `make test` shortens
	RINGIPAM_LONG=1 $(PYTEST) -m 'long or effort'

QUICK := ownership/test_safety_rules ownership/test_grants ownership/test_range_errors rounds/test_removal rounds/test_pledges \
	conflicts/test_disputes lasting/test_lasting_copies members/test_hostile_messages holders/test_one_place plan/test_pools test_warnings
check: lint      ## run the checks and the tests of the safety rules
	$(PY) -m pytest -q --numprocesses $$(nproc) -p no:schemathesis -m 'not slow' --hypothesis-profile quick \
		$(QUICK:%=tests/core/%.py) tests/ring tests/test_lease.py tests/test_layout.py

lint: env        ## check style, plain code, types and layers, and that no test drops a refusal
	$(VENV)/bin/ruff check .
	$(VENV)/bin/ruff format --check .
	$(VENV)/bin/mypy
	$(VENV)/bin/lint-imports
	$(PY) tests/dropped_answers.py
	$(PY) tests/plain_code.py

types: env       ## write the types of the library, after a change of a request, a report or `Config`
	$(PY) -m packages.stubs

docs: env        ## build the manual as a site: build/site/index.html
	rm -rf build/site
	$(PY) -m sphinx --quiet --fail-on-warning --fresh-env --conf-dir docs/tools --doctree-dir build/doctrees . build/site

coverage: env    ## run the tests with branch coverage
	$(VENV)/bin/coverage run -m pytest -q
	$(VENV)/bin/coverage report

bench: env       ## measure ringipam, other address managers and the machine (docs/performance.md)
	@mkdir -p $(STATE)
	$(PY) -m benchmarks --json $(STATE)/bench.json --plots $(STATE)
	$(PY) -m benchmarks.gossip
	$(PY) -m benchmarks.simulator

campaign: env    ## simulate the strict profile and mixed releases, then report on damage; continues where it stopped
	@mkdir -p $(STATE)
	$(PY) -m sim campaign --strict --seeds 0..1999 --log $(STATE)/strict.log --failures sim-failures/strict
	$(PY) -m sim campaign --strict --calm --forgetting --seeds 0..999 --log $(STATE)/calm.log --failures sim-failures/calm
	$(PY) -m sim campaign --mixed --faults tier-a --seeds 0..999 --log $(STATE)/mixed.log --failures sim-failures/mixed
	$(PY) -m sim pods --seeds 0..199
	$(PY) -m sim guests --seeds 0..199
	$(PY) -m sim networks --seeds 0..199
	$(PY) -m sim prefixes --seeds 0..299
	$(PY) -m sim campaign --damage --seeds 0..299 --log $(STATE)/damage.log --failures sim-failures/damage

mutants: env     ## show which checker catches each broken variant of the core
	$(PY) -m sim mutants
	$(PY) -m sim mutants --check

explore: env     ## try every order of events in small worlds
	$(PY) -m sim explore

# atheris has no build for Python 3.15, so it gets an environment of its own.
fuzz:            ## run each fuzzing target for FUZZ_SECONDS, with python3.14; `make test` repeats what failed
	$(FUZZ_PYTHON) -m venv build/fuzz
	build/fuzz/bin/pip install --quiet --ignore-requires-python -c $(CONSTRAINTS) --editable '.[dev,fuzz]'
	build/fuzz/bin/python tests/fuzz/campaign.py $(FUZZ_SECONDS)

soak: env        ## run three hosts for an hour with random kills and network cuts; needs root
	$(PY) -m benchmarks.soak --minutes 60 --plot docs/img/soak.svg

report: env      ## simulate 3 to 1,000 hosts under normal load (docs/simulator.md)
	$(PY) -m sim report

clean:           ## remove .venv/, .state/ and caches
	rm -rf $(VENV) $(STATE) .coverage .hypothesis .mypy_cache .pytest_cache .ruff_cache .import_linter_cache build dist
