"""One module for each page, named as `manual.page.module_name` says. Each has a `page`."""
