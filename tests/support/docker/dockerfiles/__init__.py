"""A differential tester of image builds: generated Dockerfiles are built by Docker's BuildKit and by Sextant.

    python -m tests.support.docker.dockerfiles --builder buildah --seeds 0:500

``generator`` makes a case from a seed, ``builders`` build it, and ``comparison`` compares the files and the settings
of the two images. buildah may refuse a case if it names the remedy. The engine's BuildKit may not differ at all.
Where Docker's older BuildKit gives another image than a plain ``buildkitd`` of the engine's release, either is right.
"""
