"""What the tools know about workloads: references, pod templates, rollout status and diffs. No I/O."""
