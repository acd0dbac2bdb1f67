# `make docs` builds the site. hooks.py takes the navigation from docs/README.md.
site_name: Isthmus
docs_dir: ../../docs
site_dir: ../../target/site
use_directory_urls: false
hooks: [hooks.py]
extra_css: [assets/site.css]

theme:
  name: material
  # The default fonts are loaded from another site.
  font: false
  logo: assets/icon.svg
  favicon: assets/icon.svg
  features: [content.code.copy, navigation.footer, search.highlight, toc.follow]
  palette:
    - { media: "(prefers-color-scheme: light)", scheme: default, primary: white }
    - { media: "(prefers-color-scheme: dark)", scheme: slate, primary: black }

markdown_extensions:
  - pymdownx.highlight
  - pymdownx.superfences
  - sane_lists
  - toc:
      permalink: true
      toc_depth: 4
      # The same anchors as on GitHub.
      slugify: !!python/object/apply:pymdownx.slugs.slugify { kwds: { case: lower } }

not_in_nav: |
  /ARCHITECTURE.md
  /internals/
  /repository/
validation:
  anchors: warn
  unrecognized_links: warn
