"""What ``sextant doctor`` knows: ``checks`` finds what a machine lacks, by ``trials``, and ``fixes`` remedies it."""
