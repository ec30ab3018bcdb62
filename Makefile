# For developers: see CONTRIBUTING.md.
python := .venv/bin/python

.PHONY: help environment check test fix bench sim nightly docs jmx clean

help:  ## this list
	@grep -E '^[a-z]+:.*##' $(MAKEFILE_LIST) | sed 's/:.*##/\t/'

environment:
	@scripts/environment modbus test

check: environment  ## tidy, imports, types, unit tests and stories: two or three minutes, before every commit
	@$(python) scripts/stages.py --fast

test:  ## all tests that a change since the last run can affect
	@./test

fix: environment  ## let ruff format and mend what it can
	@.venv/bin/ruff check --fix src tests scripts examples benchmarks
	@.venv/bin/ruff format src tests scripts examples benchmarks

bench: environment  ## the tables of docs/benchmarks.md, beside the peers (about half an hour)
	@for part in starts supervision supervision_scale reloads upgrades consumer_upgrades latency deaths store scheduling values values_redis streams console placement failover crash_loop discovery conversion; do $(python) benchmarks/write.py $$part || exit 1; done

sim: environment  ## the simulation with ten times as many seeds
	@SIMULATION_SEEDS=20000 $(python) scripts/stages.py --patience 10 simulation

nightly: environment  ## everything in full size, for hours: new seeds, many kills, all zones; SMALL=1: an hour and a half
	@failed=; \
	./test --nightly $(if $(SMALL),--small) || failed="$$failed tests"; \
	$(python) benchmarks/time_oracle.py $(if $(SMALL),--quick --for 1m) || failed="$$failed time_oracle"; \
	$(python) benchmarks/soak.py $(if $(SMALL),--minutes 2) || failed="$$failed soak"; \
	$(python) benchmarks/store_faults.py $(if $(SMALL),--events 50000 --faults 10) || failed="$$failed store_faults"; \
	if [ -n "$$failed" ]; then echo "failed:$$failed"; exit 1; fi

docs: environment  ## run every example of the documentation
	@$(python) scripts/stages.py docs

jmx: environment  ## compile the program that asks Java programs
	$(python) scripts/jmx_query.py

clean:  ## remove what can be made again
	@rm -rf .venv build dist .mypy_cache .ruff_cache .hypothesis .import_linter_cache
