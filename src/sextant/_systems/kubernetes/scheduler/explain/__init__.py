"""Scheduling diagnostics: explanations of pod placement, and what-if simulations."""
