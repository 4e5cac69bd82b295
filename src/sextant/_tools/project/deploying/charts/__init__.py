"""What a Helm release gives a chart and ``helm template`` does not: hooks in their order, and lasting passwords."""
