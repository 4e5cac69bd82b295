# The manual as a web site: `make site`. scripts/manual/site_hooks.py adds the pages outside docs/ and makes the navigation.
site_name: Sextant
site_dir: build/site
strict: true
use_directory_urls: false
hooks: [scripts/manual/site_hooks.py]

theme:
  name: readthedocs
  highlightjs: false  # it would be loaded from the internet
  navigation_depth: 3
  sticky_navigation: false
extra_css: [site.css]

plugins:
  - search
  - mkdocstrings:
      handlers:
        python:
          paths: [src]
          options:
            filters: public
            members_order: source
            merge_init_into_class: true
            separate_signature: true
            show_if_no_docstring: true
            show_signature_annotations: true
            show_source: false
            docstring_options: {warnings: false}

markdown_extensions:
  - pymdownx.superfences
  - pymdownx.highlight
  - tables
  - toc:
      permalink: true
      # anchors as GitHub makes them, so that a link works in both places
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}

validation:
  anchors: warn
  omitted_files: warn
  unrecognized_links: warn
