"""The scraper helper: shared code for receivers that collect metrics at an interval."""
