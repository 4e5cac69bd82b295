"""From a project's folder and options to images, and to the release that holds them."""
