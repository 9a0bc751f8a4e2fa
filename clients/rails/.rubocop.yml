AllCops:
  TargetRubyVersion: 3.1
  NewCops: enable
  SuggestExtensions: false

# Rails uses double quotes.
Style/StringLiterals:
  EnforcedStyle: double_quotes

Style/Documentation:
  Exclude: ["test/**/*"]

Metrics/AbcSize:
  Max: 25
  Exclude: ["test/**/*"]

Metrics/MethodLength:
  Max: 15
  Exclude: ["test/**/*"]

Metrics/ClassLength:
  Exclude: ["test/**/*"]

Metrics/CyclomaticComplexity:
  Max: 8
