"""Who gets hurt by a change that the cluster accepts. ``checks`` lists the judgements."""
