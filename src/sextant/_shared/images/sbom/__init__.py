"""Software bills of materials: the packages in an image or a source tree, as CycloneDX or SPDX."""
