"""Scraping: the manager, a pool for each job and a loop for each target. Upstream counterpart: ``scrape``."""
