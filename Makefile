# For developers: see CONTRIBUTING.md.
python := .venv/bin/python

.PHONY: help environment check test fix fix-js bench sim endurance nightly coverage mutate dist release-check docs lock jmx clean

help:  ## list the targets
	@grep -E '^[a-z-]+:.*##' $(MAKEFILE_LIST) | sed 's/:.*##/\t/'

environment:
	@scripts/environment modbus test

check: environment  ## run lint, type checks and the fast stages (before every commit)
	@$(python) scripts/stages.py --fast

test:  ## run `make check` plus one end-to-end journey per feature
	@./test

fix-js: environment  ## format new JavaScript and apply Biome's automatic fixes; needs Node.js
	@PYTHONPATH=tests $(python) -m support.javascript

fix: environment  ## format the Python code and apply ruff's automatic fixes
	@.venv/bin/ruff check --fix src tests scripts examples benchmarks
	@.venv/bin/ruff format src tests scripts examples benchmarks

bench: environment  ## regenerate the published tables (about an hour)
	@$(python) benchmarks/write.py --all

sim: environment  ## run the simulation with ten times as many seeds
	@SIMULATION_SEEDS=20000 $(python) scripts/stages.py --patience 10 simulation

endurance: environment  ## run the endurance test with SEEDS seeds (default: 10), beginning at SEED (default: 1)
	@TEST_SEED=$(or $(SEED),1) ENDURANCE_SEEDS=$(or $(SEEDS),10) ./test endurance -- -rP -k endures

nightly: environment  ## run every test at full size with new seeds (hours), or at normal sizes with SMALL=1
	@failed=; \
	./test --nightly $(if $(SMALL),--small) || failed="$$failed tests"; \
	$(python) benchmarks/time_oracle.py $(if $(SMALL),--quick --for 1m) || failed="$$failed time_oracle"; \
	$(python) benchmarks/soak.py $(if $(SMALL),--minutes 2) || failed="$$failed soak"; \
	$(python) benchmarks/store_faults.py $(if $(SMALL),--events 50000 --faults 10) || failed="$$failed store_faults"; \
	if [ -n "$$failed" ]; then echo "failed:$$failed"; exit 1; fi

coverage: export COVERAGE_RCFILE := scripts/coverage.ini
coverage: environment  ## measure the branch coverage of TESTS (default: the unit tests and stories)
	@$(python) -m pip install --quiet --disable-pip-version-check --constraint constraints.txt 'coverage>=7.10'
	@rm -rf build/coverage
	@$(python) -m coverage run -m pytest -q -m 'not slow and not alone' $(or $(TESTS),tests/unit tests/stories); status=$$?; \
	$(python) -m coverage combine --quiet && \
	$(python) -m coverage html $(if $(ONLY),--include='$(ONLY)') && \
	$(python) -m coverage report $(if $(ONLY),--include='$(ONLY)') && exit $$status

mutate:  ## run mutation tests on a copy of FILES, with the nearest unit tests or TESTS; ONLY selects functions
	@scripts/environment modbus test mutate
	@$(python) scripts/mutate.py $(FILES) $(if $(TESTS),--tests $(TESTS)) $(if $(ONLY),--only $(ONLY)) $(if $(WORKERS),--workers $(WORKERS))

dist: environment  ## build the bundle and the Debian package in dist/, for this machine or ARCH="x86_64 aarch64"
	@PYTHONPATH=scripts $(python) -m artifacts $(if $(ARCH),--arch $(ARCH))

release-check: environment  ## run the checks for a release, or only PARTS: wheel git artifacts suite endurance vm windows nightly
	@$(python) scripts/release_check.py $(if $(SMALL),--small) $(PARTS)

docs: environment  ## build the manual as a searchable site and check its links
	@.venv/bin/mkdocs build --strict

lock:  ## refresh the locked versions: all, or UPGRADE=none, or UPGRADE="PACKAGE ..."
	@scripts/lock $(or $(UPGRADE),all)

jmx: environment  ## compile the JMX client that smoke tests use
	$(python) scripts/jmx_query.py

clean:  ## remove .venv, build output and caches
	@rm -rf .venv build dist .mypy_cache .ruff_cache .hypothesis .import_linter_cache
