"""A PipelineRun is a graph of TaskRuns."""
