.DEFAULT_GOAL := help
.PHONY: help install dist demo test test-release test-long check fix docs front-page site lock bench clean distclean

help: ## this list
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "%-14s%s\n", $$1, $$2 }' Makefile

install: ## the command holdfast alone, for you (or, as root, for everybody here)
	@scripts/install

dist: ## a wheel and a source archive in dist/, which install Holdfast without this clone
	@scripts/setup
	@scripts/dist

demo: ## a cluster on real machines, a power cut, and what clients saw of it
	@scripts/demo

test: ## every test but the long ones, those on real machines included
	@scripts/test

test-release: ## the most valuable long tests, the update from the last release, and a soak test (two hours)
	@scripts/test-long --release

test-long: ## the rare and long cases, on real machines (hours); with MINUTES=60, those that have waited longest
	@scripts/test-long $(if $(MINUTES),--minutes=$(MINUTES))

check: ## the fast loop: lint, types, pure tests
	@scripts/check

fix: ## repair what a machine can repair
	@scripts/fix

docs: ## rewrite generated pages and golden files
	@scripts/docs

front-page: ## the README's recording and its picture of the console, from real machines
	@scripts/front-page

site: ## the documentation with search, in build/site/; it needs no web server
	@scripts/site

lock: ## renew the list of packages that are installed, with their hashes
	@scripts/lock

bench: ## measure what failures cost customers, and rewrite docs/measured.md (about twelve hours)
	@scripts/bench

clean: ## remove every lab: machines, bridges, nft tables, mounts, images
	@scripts/clean

distclean: clean ## also the Python environment and all caches
	@rm -rf .venv .mypy_cache .ruff_cache .pytest_cache .hypothesis
