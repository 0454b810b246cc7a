---
extends: default
rules:
  line-length:
    max: 140
  document-start: disable
