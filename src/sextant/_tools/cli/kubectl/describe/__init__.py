"""``describe`` output in kubectl's formats. Kinds without a describer are printed as a tree of fields."""
