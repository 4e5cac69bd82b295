"""Execution of Tekton PipelineRuns, each as a dependency graph of TaskRuns."""
